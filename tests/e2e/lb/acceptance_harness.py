"""Prints a measurement, and waits for a port, in the load balancer's acceptance tests."""

from functools import partial

import pytest
import trio

from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually_async


def show(capsys: pytest.CaptureFixture[str], text: str) -> None:
    with capsys.disabled():
        print(f"\n    {text}")  # noqa: T201 - a figure for the person who runs this


async def wait_listening(ports: dict[str, int]) -> None:
    async def listens(port: int) -> bool:
        try:
            await (await trio.open_tcp_stream(HOST, port)).aclose()
        except OSError:
            return False
        return True

    for port in ports.values():
        await eventually_async(partial(listens, port))
