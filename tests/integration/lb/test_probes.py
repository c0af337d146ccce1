"""TCP probes on loopback: which addresses accept a connection, and which refuse it."""

import resource
import socket

import pytest

from lb.system.probes import MAX_CONNECTS, Reaction, find_accepting, find_reactions, find_refusing
from tests.support.real_haproxy import HOST, free_port, web_servers
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.trio


@pytest.fixture(autouse=True)
def _long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a stall on a busy machine from cancelling the probes."""
    for name in ("ACCEPT_TIMEOUT", "REFUSAL_TIMEOUT"):
        monkeypatch.setattr(f"lb.system.probes.{name}", 60.0)


async def test_listeners_are_found_and_closed_ports_are_not() -> None:
    async with web_servers("a") as ports:
        addresses = [(HOST, ports["a"]), (HOST, free_port())]
        assert await find_accepting(addresses) == {addresses[0]}


async def test_number_of_probes_for_listeners_is_limited() -> None:
    async with web_servers("a") as ports:
        closed = [(HOST, free_port())] * MAX_CONNECTS
        assert await find_accepting([*closed, (HOST, ports["a"])]) == frozenset()
        assert await find_accepting([*closed[1:], (HOST, ports["a"])]) == {(HOST, ports["a"])}


async def test_socket_creation_error_counts_as_neither_accepted_nor_refused() -> None:
    closed = [(HOST, free_port())]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        found = await find_accepting(closed), await find_refusing(closed)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert found == (frozenset(), frozenset())


@pytest.fixture(autouse=True)
def _long_refusal_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lb.system.probes.REFUSAL_TIMEOUT", TIMEOUT)


async def test_closed_ports_refuse_and_listeners_do_not() -> None:
    async with web_servers("a") as ports:
        closed = (HOST, free_port())
        assert await find_refusing([(HOST, ports["a"]), closed]) == {closed}


async def test_unresponsive_address_does_not_count_as_refusing(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ACCEPT_TIMEOUT", "REFUSAL_TIMEOUT"):
        monkeypatch.setattr(f"lb.system.probes.{name}", 0.1)  # these timeouts are meant to expire
    with socket.create_server((HOST, 0), backlog=0) as full:
        address = full.getsockname()
        with socket.create_connection(address):  # the queue is full: the kernel drops further attempts
            assert await find_refusing([address]) == frozenset()
            assert await find_reactions([address]) == {address: Reaction.NONE}


async def test_number_of_probes_for_refusals_is_limited() -> None:
    closed = (HOST, free_port())
    async with web_servers("a") as ports:
        others = [(HOST, ports["a"])] * MAX_CONNECTS
        assert await find_refusing([*others, closed]) == frozenset()
        assert await find_refusing([*others[1:], closed]) == {closed}
