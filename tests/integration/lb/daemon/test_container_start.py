"""After a start of the HAProxy container, only verified addresses get requests. The test plays the image."""

import socket
from contextlib import asynccontextmanager

import pytest
import trio

from lb.daemon import container_start
from lb.haproxy.api.show_servers import AdminState
from lb.policy.view import ServerName
from tests.integration.lb.daemon.daemon_harness import records
from tests.integration.lb.haproxy.sync.applier_harness import sync_target
from tests.integration.lb.run_harness import balancing, lb_config, opened
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

CLOSED_PORT = 1


@pytest.fixture
def marker(site, monkeypatch):
    """Provide the file that keeps the image from starting HAProxy."""
    monkeypatch.setattr(container_start, "JOIN_TIMEOUT", TIMEOUT)
    path = site.config.with_name(container_start.MARKER_NAME)
    path.touch()
    return path


def started_daemon(site):
    return balancing(site, start_haproxy=False, state_file=str(site.sockets.state_file))


@asynccontextmanager
async def started_haproxy(site):
    """Run HAProxy with the configuration and the state file that gossip-lb has left."""
    supervisor = site.supervisor()
    async with trio.open_nursery() as nursery:
        try:
            await nursery.start(supervisor.run)
            assert await site.haproxy.wait_ready()
            yield
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await supervisor.stop()


async def ready_servers(site) -> set[str]:
    table = await site.haproxy.runtime.table()
    ready = (name for name in table.addresses if table.states.get(name, AdminState.READY) is AdminState.READY)
    return {name.server for name in ready}


@pytest.mark.parametrize(("drained", "expected"), [({}, {"alive"}), ({"alive": 1}, set())])
async def test_haproxy_starts_with_only_the_advertised_and_undrained_servers(site, marker, drained, expected):
    async with web_servers("alive", "reused") as ports:
        site.config.write_bytes(site.content(ports))
        async with started_daemon(site) as scene:
            scene.balancer._controller.drain(drained)
            await scene.join("database")
            await eventually_async(lambda: len(scene.agent.members()) == 2)
            assert marker.exists()
            await scene.join_server("alive", ports["alive"])
            await eventually_async(lambda: not marker.exists())
        async with started_haproxy(site):
            assert await ready_servers(site) == expected


async def test_without_any_agent_the_servers_that_listen_are_used(site, marker, monkeypatch, caplog):
    monkeypatch.setattr(container_start, "JOIN_TIMEOUT", 0.01)
    monkeypatch.setattr("lb.system.probes.ACCEPT_TIMEOUT", TIMEOUT)
    async with web_servers("listening") as ports:
        site.config.write_bytes(site.content(ports | {"stopped": CLOSED_PORT}))
        async with started_daemon(site):
            await eventually_async(lambda: not marker.exists())
        async with started_haproxy(site):
            assert await ready_servers(site) == {"listening"}
    assert [record.servers for record in records(caplog, "no agent advertises a server")] == [1]


async def test_server_whose_agent_joins_second_leaves_maintenance(site, marker):
    async with web_servers("first", "second", "reused") as ports:
        site.config.write_bytes(site.content(ports))
        async with started_daemon(site) as scene:
            await scene.join_server("first", ports["first"])
            await eventually_async(lambda: not marker.exists())
            await scene.join_server("second", ports["second"])
            await eventually_async(lambda: len(scene.agent.members()) == 3)
            responses = []
            async with started_haproxy(site):
                async for attempt in Retry():
                    with attempt:
                        responses.append(await get(site))
                        assert "second" in responses[-1]
    assert not [response for response in responses if "reused" in response]


async def test_previous_addresses_are_not_probed_if_an_agent_joins_in_time(site, marker):
    with socket.create_server((HOST, 0)) as other_application:
        other_application.setblocking(False)
        site.config.write_bytes(site.content({"reused": other_application.getsockname()[1]}))
        async with started_daemon(site) as scene:
            await scene.join_server("alive", CLOSED_PORT)
            await eventually_async(lambda: not marker.exists())
        with pytest.raises(BlockingIOError):
            other_application.accept()[0].close()


async def test_previous_servers_are_kept_despite_the_marker_if_gossip_lb_starts_haproxy(site, marker):
    site.config.write_bytes(site.content({"previous": CLOSED_PORT}))
    async with opened(lb_config(site, start_haproxy=True)) as daemon:
        backends = daemon._controller.decisions.plan.backends
        assert [server.name for backend in backends for server in backend.servers] == ["previous"]


async def test_first_start_does_not_wait_for_an_agent(site, marker, monkeypatch):
    monkeypatch.setattr(container_start, "JOIN_TIMEOUT", float("inf"))
    site.config.write_bytes(site.content({}))
    async with started_daemon(site):
        await eventually_async(lambda: not marker.exists())


async def test_only_a_change_of_the_unadvertised_servers_requests_a_reconciliation(site):
    states, server = sync_target(site).admin_states, ServerName("web", "a")
    for unadvertised, is_change in ([server], True), ([server], False), ([], True):
        requested = states.next_invalidation()
        states.keep_unadvertised(unadvertised)
        assert requested.is_set() is is_change
