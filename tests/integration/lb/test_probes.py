"""Who takes a connection, and who refuses it, on loopback."""

import resource
import socket

import pytest

from lb.probes import MAX_CONNECTS, find_answering, find_refusing
from tests.support.real_haproxy import HOST, free_port, web_servers

pytestmark = pytest.mark.trio


async def test_listeners_are_found_and_closed_ports_are_not() -> None:
    async with web_servers("a") as ports:
        places = [(HOST, ports["a"]), (HOST, free_port())]
        assert await find_answering(places) == {places[0]}


async def test_more_places_than_the_limit_are_left_for_later() -> None:
    async with web_servers("a") as ports:
        closed = [(HOST, free_port())] * MAX_CONNECTS
        assert await find_answering([*closed, (HOST, ports["a"])]) == frozenset()
        assert await find_answering([*closed[1:], (HOST, ports["a"])]) == {(HOST, ports["a"])}


async def test_socket_that_cannot_be_created_is_neither_an_answer_nor_a_refusal() -> None:
    closed = [(HOST, free_port())]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        found = await find_answering(closed), await find_refusing(closed)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert found == (frozenset(), frozenset())


async def test_closed_ports_refuse_and_listeners_do_not() -> None:
    async with web_servers("a") as ports:
        closed = (HOST, free_port())
        assert await find_refusing([(HOST, ports["a"]), closed]) == {closed}


async def test_who_answers_nothing_does_not_refuse() -> None:
    with socket.create_server((HOST, 0), backlog=0) as full:
        place = full.getsockname()
        with socket.create_connection(place):  # the queue is full: the kernel drops further attempts
            assert await find_refusing([place]) == frozenset()


async def test_more_refusals_than_the_limit_are_left_for_later() -> None:
    closed = (HOST, free_port())
    async with web_servers("a") as ports:
        others = [(HOST, ports["a"])] * MAX_CONNECTS
        assert await find_refusing([*others, closed]) == frozenset()
        assert await find_refusing([*others[1:], closed]) == {closed}
