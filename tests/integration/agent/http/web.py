"""Sends an agent's dashboard exactly the request that a test specifies."""

from __future__ import annotations

import json
from typing import Any

import trio

from gossip.agent.service import Agent
from tests.support.http_client import encode_request, exchange_async
from tests.support.waiting import TIMEOUT


async def ask(agent: Agent, path: str, *, method: str = "GET", **headers: str) -> tuple[int, str, bytes]:
    """Return the response's status, headers and body. `host=""` omits the Host header."""
    host, _, port = agent.dashboard.address.rpartition(":")
    sent = {"Host": f"{host}:{port}"}
    sent |= {name.replace("_", "-").title(): value for name, value in headers.items()}
    with trio.fail_after(TIMEOUT):
        answer = await exchange_async((host, int(port)), encode_request(path, sent, method=method))
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), head.decode().lower(), body


async def ask_json(agent: Agent, path: str) -> Any:
    """Return the decoded JSON response."""
    status, _, body = await ask(agent, path)
    assert status == 200, body
    return json.loads(body)
