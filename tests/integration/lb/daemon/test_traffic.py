"""The daemon drains failing and hung servers, keeps busy servers, and logs why."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from gossip.system.backoff import Backoff
from lb.haproxy.api.show_servers import AdminState
from lb.policy.rotation import Cause
from lb.policy.view import CheckState, ServerName
from lb.system.probes import Reaction
from tests.integration.lb.daemon.daemon_harness import records, wait_for_polls
from tests.integration.lb.daemon.traffic_harness import HOUR, fail_request, is_drained, is_in_rotation
from tests.integration.lb.log_events import logged, messages
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_an_ejection_ends_with_its_setting_and_with_gossip_lb(site, caplog, monkeypatch) -> None:
    async def request_and_check() -> bool:
        await get(site)
        is_ejected = messages(caplog, "lb.eject")[-1:] == ["server ejected"]
        return is_ejected and await is_drained(scene, "bad")

    monkeypatch.setattr("lb.policy.traffic.ejection.BACKOFF", Backoff(HOUR, HOUR))
    monkeypatch.setattr("lb.daemon.traffic.WATCHDOG_TIMEOUT", TIMEOUT)
    ejecting = {"start_haproxy": False, "backend": {"web": {"eject": True}}}
    async with web_servers("good") as ports, site.running(site.content({})), trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, fail_request, 0, host=HOST))
        async with balancing(site, **ejecting) as scene:
            await scene.join_server("good", ports["good"])
            await scene.join_server("bad", listener.socket.getsockname()[1])
            await scene.runs("good", "bad")
            await eventually_async(request_and_check)
            ejected = records(caplog, "server ejected")[0]
            failed, total = map(int, ejected.failed.split("/"))
            assert (ejected.event, ejected.server) == ("lb.eject", "web/bad")
            assert 0 < failed <= total
            assert ejected.others_failed.startswith("0/")
            assert 0 < getattr(ejected, "for") <= HOUR

            await scene.reload(start_haproxy=False, backend={"web": {"eject": False}})
            await eventually_async(partial(is_in_rotation, scene, "bad"))
            assert "ejection is off" in records(caplog, "ejection ended")[-1].reason
            assert {record.server for record in logged(caplog, "lb.eject")} == {"web/bad"}

            await scene.reload(**ejecting)
            await eventually_async(request_and_check)
        assert await is_in_rotation(scene, "bad")
        nursery.cancel_scope.cancel()
    assert not logged(caplog, "lb.silent")


async def test_a_hung_host_is_drained_until_its_server_responds(site: HAProxySite, caplog) -> None:
    def hangs() -> list:
        return [record for record in logged(caplog, "lb.silent") if record.server == "web/hung"]

    gate, start = Gate(), trio.current_time()
    async with (
        web_servers("good") as good,
        web_servers("hung", gate=gate) as hung,
        balancing(site) as scene,
        trio.open_nursery() as clients,
    ):
        for name, port in (good | hung).items():
            await scene.join_server(name, port)
        await scene.runs("good", "hung")
        await eventually_async(lambda: clients.start_soon(get, site) or gate.requests)
        scene.crash("hung")
        await eventually_async(hangs)
        await eventually_async(partial(is_drained, scene, "hung"))
        assert hangs()[0].getMessage() == "server and agent are silent: others get the requests"
        assert hangs()[0].requests > 0
        assert 0 <= getattr(hangs()[0], "for") <= trio.current_time() - start
        gate.open()
        await eventually_async(lambda: hangs()[-1].getMessage() == "silent server answers again")
        clients.cancel_scope.cancel()


async def test_the_last_server_is_kept_with_one_warning_while_its_checks_time_out(site, caplog, monkeypatch):
    async def poll_until(condition) -> None:
        with trio.fail_after(TIMEOUT):
            while not condition():
                await wait_for_polls(scene, 1)

    def has_passed() -> bool:
        server = scene.balancer._haproxy.observer.latest.servers.get(ServerName("web", "a"))
        return server is not None and server.check.state is CheckState.PASSED

    monkeypatch.setattr("lb.daemon.traffic.BUSY_LOG_INTERVAL", HOUR)
    gate = Gate(is_open=True)
    checks = {"health_check": "/", "health_check_interval": "100ms", "haproxy": {"timeout_check": "100ms"}}
    async with web_servers("a", gate=gate) as ports, balancing(site, **checks) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        for _ in range(3):
            await wait_for_polls(scene, 1)
            await poll_until(has_passed)
        gate.close()
        await poll_until(lambda: logged(caplog, "lb.busy"))
        checks_so_far = gate.requests
        await poll_until(lambda: gate.requests >= checks_so_far + 3)
    assert [record.backend for record in logged(caplog, "lb.busy")] == ["web"]


@pytest.mark.parametrize("is_drained_by_operator", [False, True])
async def test_the_drain_of_an_unverified_server_ends_with_gossip_lb_unless_it_has_another_cause(
    site, monkeypatch, is_drained_by_operator
):
    def is_unverified() -> bool:
        return Cause.UNVERIFIED in controller.decisions.draining.values()

    async def is_set_to_drain() -> bool:
        return (await scene.haproxy.runtime.table()).states[ServerName("web", "a")] is AdminState.DRAIN

    monkeypatch.setattr("lb.daemon.traffic.WATCHDOG_TIMEOUT", TIMEOUT)
    settings = {"start_haproxy": False, "wait_for_server": "1m", "health_check_interval": "100ms"}
    async with site.running(site.content({})):
        async with balancing(site, **settings) as scene:
            controller = scene.balancer._core.controller
            async with web_servers("a") as ports:
                await scene.join_server("a", ports["a"])
                await scene.runs("a")
                if is_drained_by_operator:
                    controller.drain({"a": 1})
                scene.crash("a")
            await eventually_async(is_unverified)
            await eventually_async(is_set_to_drain)
        assert await is_set_to_drain() is is_drained_by_operator


async def test_the_connections_to_a_vanished_host_are_closed(site, caplog, monkeypatch) -> None:
    async def drop_all_packets(addresses):
        return dict.fromkeys(addresses, Reaction.NONE)

    monkeypatch.setattr("lb.daemon.vanished_hosts.find_reactions", drop_all_packets)
    monkeypatch.setattr("lb.daemon.vanished_hosts.PROBE_INTERVAL", 0.1)
    monkeypatch.setattr("lb.policy.traffic.vanished.CLOSE_AFTER", 0)
    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    timeouts = {"timeout_server": "1h", "timeout_connect": "1h"}
    settings = {"health_check_interval": "100ms", "haproxy": timeouts}
    async with listener, web_servers("good") as ports, balancing(site, **settings) as scene:
        await scene.join_server("lost", listener.socket.getsockname()[1])
        await scene.runs("lost")
        async for attempt in Retry():
            with attempt:
                assert (await scene.haproxy.observer.view()).servers[ServerName("web", "lost")].is_usable
        async with await trio.open_tcp_stream(HOST, site.port) as client, await request_at(listener, client):
            await listener.aclose()
            await scene.join_server("good", ports["good"])
            await scene.runs("good", "lost")
            scene.crash("lost")
            with trio.fail_after(TIMEOUT), suppress(trio.BrokenResourceError):
                async for _ in client:
                    pass
            await eventually_async(lambda: logged(caplog, "lb.vanished"))
    assert [(each.server, each.connections) for each in logged(caplog, "lb.vanished")] == [("web/lost", 1)]


async def request_at(listener: trio.SocketListener, client: trio.SocketStream) -> trio.SocketStream:
    """Send a request, and return the server's end of its endless response. Health checks send nothing."""
    await client.send_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    with trio.fail_after(TIMEOUT):
        while True:
            stream = await listener.accept()
            with suppress(trio.BrokenResourceError):
                if await stream.receive_some():
                    await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n.")
                    return stream
            await stream.aclose()
