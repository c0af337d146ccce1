"""A server may be killed the moment its agent has left: HAProxy, without any retry, needs nothing there."""

import threading
from collections import Counter
from contextlib import suppress
from functools import partial
from http.client import HTTPConnection

import pytest
import trio

from gossip.agent.service import Agent
from gossip.drain.protocol import ALONE, DRAIN, DRAINED, REASON_SEPARATOR, SERVING, TAG, out_name
from gossip.serf.effects import Effect, QueryAnswered
from gossip.serf.queries import QueryRequest
from lb.drain.open_queries import TOO_FEW
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.config.parser import ServerName
from tests.integration.lb.drain.responder_harness import STICKY, farm
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


def set_budget(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Let leaves take this long: on a busy machine longer than in reality."""
    for module in ("gossip.agent.leave_drain", "gossip.agent.agent"):
        monkeypatch.setattr(f"{module}.BUDGET", seconds)
    monkeypatch.setattr("lb.drain.open_queries.MAX_WAIT", seconds)


@pytest.fixture(autouse=True)
def _patience(monkeypatch: pytest.MonkeyPatch) -> None:
    set_budget(monkeypatch, 60.0)


def answers(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [r.answer for r in caplog.records if getattr(r, "event", "") == "lb.drained"]


@pytest.mark.parametrize("reloads", [False, True])
async def test_requests_in_flight_are_answered_before_the_leave_ends(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, reloads: bool
) -> None:
    caplog.set_level("INFO")
    async with farm(site) as scene:
        leaver = await scene.scene.join_server("a", await scene.serve("a", 0.2))
        await scene.scene.join_server("b", await scene.serve("b", 0.2))
        await scene.scene.runs("a", "b")
        await scene.request(10)
        if reloads:  # the old worker has requests that the new one does not know of
            await scene.scene.haproxy.master.reload(trio.current_time() + 20)
        await leaver.leave()
        scene.kill("a")
        await trio.sleep(0.5)
        assert await scene.finish() == {}
    assert answers(caplog) == ["drained"]


async def test_a_request_that_does_not_end_is_reported_in_time(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level("INFO")
    set_budget(monkeypatch, 5.0)
    async with farm(site) as scene:
        leaver = await scene.scene.join_server("a", await scene.serve("a", 60))
        await scene.scene.join_server("b", await scene.serve("b", 0))
        await scene.scene.runs("a", "b")
        admin = CommandSocket(site.sockets.admin, 5.0)

        async def is_busy() -> bool:
            return (await statistics.ask(admin))[ServerName("web", "a")].sessions == 1

        async with trio.open_nursery() as clients:
            clients.start_soon(partial(scene.loads[0].run_client, keep_alive=True))
            await eventually_async(is_busy)
            await leaver.leave()
            clients.cancel_scope.cancel()
    assert [answer.split()[0] for answer in answers(caplog)] == ["cut"]


async def test_the_only_server_serves_until_the_end(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with farm(site) as scene:
        leaver = await scene.scene.join_server("a", await scene.serve("a", 0))
        await scene.scene.runs("a")
        await scene.request(2)
        await leaver.leave()
        assert await scene.finish() == {}
    assert answers(caplog) == ["last"]


@pytest.mark.parametrize("restarts", [False, True])
async def test_when_all_servers_leave_at_once_the_last_one_waits_for_a_new_one(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, restarts: bool
) -> None:
    """Even if the balancer is about to restart."""
    caplog.set_level("INFO")

    async def replace(leaver: Agent) -> None:
        await leaver.leave()
        scene.kill(leaver.name)

    async with farm(site) as scene:
        old = [await scene.scene.join_server(name, await scene.serve(name, 0.01)) for name in ("a", "b")]
        await scene.scene.runs("a", "b")
        await scene.request(4)
        async with trio.open_nursery() as leaves:
            for leaver in old:
                leaves.start_soon(replace, leaver)
            await eventually_async(lambda: answers(caplog))
            if restarts:
                leaves.start_soon(scene.scene.agent.leave)
                await trio.sleep(1.0)  # it would have left by now
            await scene.scene.join_server("c", await scene.serve("c", 0.01))
        await trio.sleep(0.2)
        assert await scene.finish() == {}
    assert answers(caplog) == ["drained", "drained"]


async def ask(member: Agent) -> bytes:
    """Ask whether `member`, which runs on, gets no more requests, again if the answer is late."""
    heard: list[bytes] = []

    def hear(effect: Effect) -> None:
        if isinstance(effect, QueryAnswered):
            heard.append(effect.payload)

    query = QueryRequest(name=DRAIN, payload=b"*", tags={TAG: "."}, wants_acks=False, timeout=3)
    with trio.fail_after(20):
        while not heard:
            member.queries.ask(query, hear)
            with suppress(trio.TooSlowError):
                await eventually_async(lambda: heard, query.timeout)
    return heard[0]


async def test_a_deploy_asks_until_the_server_that_was_replaced_before_is_back(site: HAProxySite) -> None:
    async with farm(site) as scene:
        port = await scene.serve("b", 0)
        first = await scene.scene.join_server("a", await scene.serve("a", 0))
        second = await scene.scene.join_server("b", port)
        await scene.scene.runs("a", "b")
        await first.leave()
        scene.kill("a")
        await scene.scene.runs("b")
        second.driver.apply(
            lambda node, now: node.set_tags({out_name("role"): "backend", "port": str(port)}, now)
        )
        for _ in range(2):
            assert await ask(second) == SERVING + REASON_SEPARATOR + ALONE
        await scene.scene.join_server("c", await scene.serve("c", 0))

        async def is_drained() -> bool:
            return await ask(second) == DRAINED

        await eventually_async(is_drained)


async def test_a_deploy_hears_that_no_host_can_be_spared(site: HAProxySite) -> None:
    async with farm(site, min_backends=2) as scene:
        await scene.scene.join_server("a", await scene.serve("a", 0))
        port = await scene.serve("b", 0)
        second = await scene.scene.join_server("b", port)
        await scene.scene.runs("a", "b")
        second.driver.apply(
            lambda node, now: node.set_tags({out_name("role"): "backend", "port": str(port)}, now)
        )
        assert await ask(second) == SERVING + REASON_SEPARATOR + TOO_FEW.encode()


def visit(port: int, method: str, is_over: threading.Event, served: Counter[bytes]) -> None:
    """Be a client that keeps its cookie; a request without an answer raises."""
    connection, cookie = HTTPConnection(HOST, port, timeout=20), ""
    while not is_over.is_set():
        connection.request(method, "/", headers={"Cookie": cookie})
        answer = connection.getresponse()
        served[answer.read().strip()] += 1
        assert answer.status == 200
        cookie = (answer.getheader("Set-Cookie") or cookie).partition(";")[0]
    connection.close()


async def test_clients_with_a_cookie_for_the_server_move_to_another(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    is_over, served = threading.Event(), Counter[bytes]()
    async with farm(site, STICKY) as scene, trio.open_nursery() as clients:
        leaver = await scene.scene.join_server("a", await scene.serve("a", 0.05))
        await scene.scene.join_server("b", await scene.serve("b", 0.05))
        await scene.scene.runs("a", "b")
        try:
            for method in ("GET", "POST") * 5:
                clients.start_soon(trio.to_thread.run_sync, visit, site.port, method, is_over, served)
            await eventually_async(lambda: min(served[b"a"], served[b"b"]) > 50)
            await leaver.leave()
            scene.kill("a")
            await trio.sleep(0.5)
        finally:
            is_over.set()
    assert answers(caplog) == ["drained"]
