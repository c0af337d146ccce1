"""Anything that reacts lives; a kernel that accepts a connection proves nothing."""

import socket

import pytest

from lb.haproxy.failover.http_probe import MAX_CONCURRENT_PROBES, find_unresponsive
from tests.support.real_haproxy import HOST, free_port, web_servers

pytestmark = pytest.mark.trio


async def test_an_answer_and_a_refusal_are_signs_of_life_and_an_accepted_connection_is_none() -> None:
    async with web_servers("a") as ports:
        with socket.create_server((HOST, 0)) as frozen:
            place = frozen.getsockname()
            assert await find_unresponsive([(HOST, ports["a"]), (HOST, free_port()), place]) == {place}


async def test_more_servers_than_are_asked_at_once_are_asked_one_after_the_other() -> None:
    listeners = [socket.create_server((HOST, 0)) for _ in range(MAX_CONCURRENT_PROBES + 1)]
    places = {listener.getsockname() for listener in listeners}
    assert await find_unresponsive(places) == places
    for listener in listeners:
        listener.close()
