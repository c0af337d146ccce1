"""A minimal HTTP client that sends exactly the request that a test specifies."""

from __future__ import annotations

import json
from typing import Any

import trio

from gossip.agent.service import Agent
from tests.support.waiting import TIMEOUT


async def ask(agent: Agent, path: str, *, method: str = "GET", **headers: str) -> tuple[int, str, bytes]:
    """Return the response's status, headers and body. `host=""` omits the Host header."""
    host, _, port = agent.dashboard.address.rpartition(":")
    sent = {"Host": f"{host}:{port}", "Connection": "close"}
    sent |= {name.replace("_", "-").title(): value for name, value in headers.items()}
    version = "1.1" if sent["Host"] else "1.0"
    lines = [f"{method} {path} HTTP/{version}", *(f"{key}: {value}" for key, value in sent.items() if value)]
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all("\r\n".join((*lines, "", "")).encode("latin-1"))
        answer = b""
        with trio.fail_after(TIMEOUT):
            while chunk := await stream.receive_some():
                answer += chunk
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), head.decode().lower(), body


async def ask_json(agent: Agent, path: str) -> Any:
    """Return the decoded JSON response."""
    status, _, body = await ask(agent, path)
    assert status == 200, body
    return json.loads(body)
