"""A server may be killed the moment its agent has left: HAProxy, without any retry, needs nothing there."""

import threading
from collections import Counter
from functools import partial
from http.client import HTTPConnection

import pytest
import trio

from gossip.agent.config.settings import AgentConfig
from gossip.agent.service import Agent
from gossip.drain.protocol import ALL, DRAIN, LAST, out_name
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from tests.integration.lb import run_harness
from tests.integration.lb.haproxy.sync.runtime_update_harness import answers as responding_servers
from tests.integration.lb.haproxy.sync.runtime_update_harness import serve
from tests.integration.lb.queries.responder_harness import STICKY, farm
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


def set_budget(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Let leaves take this long: on a busy machine longer than in reality."""
    monkeypatch.setattr(run_harness, "AgentConfig", partial(AgentConfig, leave_timeout=seconds))
    monkeypatch.setattr("gossip.drain.leave.QUERY_TIMEOUT", seconds)
    monkeypatch.setattr("lb.queries.open_queries.MAX_WAIT", seconds)


@pytest.fixture(autouse=True)
def _patience(monkeypatch: pytest.MonkeyPatch) -> None:
    set_budget(monkeypatch, 60.0)


def answers(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [r.answer for r in caplog.records if getattr(r, "event", "") == "lb.drained"]


async def test_requests_in_flight_are_answered_before_the_leave_ends(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with farm(site) as scene:
        leaver = await scene.scene.join_server("a", await scene.serve("a", 0.2))
        await scene.scene.join_server("b", await scene.serve("b", 0.2))
        await scene.scene.runs("a", "b")
        await scene.request(10)
        # The old worker has requests that the new one does not know of.
        await scene.scene.haproxy.master.reload(trio.current_time() + 20)
        await leaver.leave()
        scene.kill("a")
        await trio.sleep(0.5)
        assert await scene.finish() == {}
    assert answers(caplog) == ["drained"]


async def test_when_all_servers_leave_at_once_the_last_one_waits_for_a_new_one(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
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
            leaves.start_soon(scene.scene.agent.leave)
            await eventually_async(lambda: scene.scene.agent.driver.node.status is MemberStatus.LEAVING)
            await scene.scene.join_server("c", await scene.serve("c", 0.01))
        await trio.sleep(0.2)
        assert await scene.finish() == {}
    assert answers(caplog) == ["drained", "drained"]


async def test_the_only_server_keeps_serving_when_a_deploy_without_a_hold_asks_for_its_drain(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.queries.leaves.SUCCESSOR_TIME", 0.0)
    async with farm(site, stop_timeout=0.01) as scene:  # a graceful stop would take a second
        port = await scene.serve("a", 0.0)
        host = await scene.scene.join_server("a", port)
        await scene.scene.runs("a")
        await serve(site, "a")
        host.set_tags({out_name("role"): "backend", "port": str(port)})
        request = QueryRequest(name=DRAIN, payload=ALL.encode(), wants_acks=False, timeout=60.0)
        [response] = await host.queries.collect(request, 1)
        assert (response.payload, await responding_servers(site)) == (LAST, {"a"})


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
