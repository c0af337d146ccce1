"""The HTTP probe counts any response as responsive, but not a connection that only the kernel accepted."""

import socket

import pytest

from lb.system.probes import MAX_CONCURRENT_PROBES, find_unresponsive
from tests.support.real_haproxy import HOST, free_port, web_servers

pytestmark = pytest.mark.trio


async def test_response_or_refusal_is_responsive_but_an_accepted_connection_is_not(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("lb.system.probes.RESPONSE_TIMEOUT", 4.0)  # longer than a stall
    async with web_servers("a") as ports:
        with socket.create_server((HOST, 0)) as frozen:
            place = frozen.getsockname()
            assert await find_unresponsive([(HOST, ports["a"]), (HOST, free_port()), place]) == {place}


async def test_endpoints_beyond_the_concurrency_limit_wait_their_turn() -> None:
    listeners = [socket.create_server((HOST, 0)) for _ in range(MAX_CONCURRENT_PROBES + 1)]
    places = {listener.getsockname() for listener in listeners}
    assert await find_unresponsive(places) == places
    for listener in listeners:
        listener.close()
