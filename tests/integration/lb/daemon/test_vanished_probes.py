"""Which ports of a lost member are probed. A database blocks a client after many bare connections."""

import socket
from contextlib import ExitStack, suppress

import pytest
from msgspec.structs import replace

from lb.daemon.vanished_hosts import probe_hosts
from tests.support.isolation import free_block
from tests.unit.lb.queries.harness import Balancer

pytestmark = pytest.mark.trio


@pytest.fixture
def port():
    """Provide a function that returns a socket which "accepts", "refuses" or "ignores" connections."""

    def open_port(reaction):
        listener = stack.enter_context(socket.socket())
        listener.bind((address, 0))
        if reaction != "refuses":
            listener.listen(0)
        if reaction == "ignores":  # the kernel drops a connection while the accept queue is full
            stack.enter_context(socket.create_connection(listener.getsockname()))
        listener.setblocking(False)
        return listener

    address = f"{free_block()}.1"
    with ExitStack() as stack:
        yield open_port


@pytest.mark.parametrize(
    ("agent", "service", "passes_check", "result"),
    [
        ("refuses", "accepts", False, "there"),
        ("refuses", "ignores", False, "there"),
        ("accepts", "accepts", False, "paused"),
        ("ignores", "accepts", True, "silent"),
        ("ignores", "accepts", False, "paused after a connection"),
        ("ignores", "refuses", False, "there"),
        ("ignores", "ignores", False, "silent"),
    ],
)
async def test_service_is_probed_only_if_nothing_else_shows_its_host(
    port, agent, service, passes_check, result
):
    site, database = Balancer(1), port(service)
    host, number = database.getsockname()
    server = replace(site.decisions.plan.servers[0], host=host, port=number)
    agents = {"a": port(agent).getsockname()}
    silent, paused = await probe_hosts(agents, [server], lambda _: passes_check)
    assert (silent == {server}, paused == {server}) == (result == "silent", result.startswith("paused"))
    if service == "accepts":
        has_connection = False
        with suppress(BlockingIOError), database.accept()[0]:
            has_connection = True
        assert has_connection is result.endswith("connection")
