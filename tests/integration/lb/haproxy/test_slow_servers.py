"""Servers whose workers are all busy keep their requests, and one hung server leaves the rotation."""

import pytest
import trio

from tests.integration.lb.haproxy.custom_config import Client
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import Gate, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio, pytest.mark.system]  # the checks have real timeouts
TIMEOUTS = 6
"""One more than HAProxy needs to mark a server DOWN."""


async def test_timeouts_remove_a_server_only_while_another_one_is_healthy(site: HAProxySite, caplog) -> None:
    gates, responses = {"a": Gate(is_open=True), "b": Gate(is_open=True)}, []

    async def request() -> None:
        responses.append(await Client(site).get())

    async def has_healthy(*names: str) -> bool:
        servers = (await site.haproxy.observer.view()).servers
        usable = {name.server: each.health.is_up for name, each in servers.items() if each.is_usable}
        return usable == dict.fromkeys(names, True)

    async with (
        web_servers("a", gate=gates["a"]) as first,
        web_servers("b", gate=gates["b"]) as second,
        balancing(site, health_check="/healthz") as scene,
    ):
        for name, port in (first | second).items():
            await scene.join_server(name, port)
        await scene.runs("a", "b")
        await eventually_async(lambda: has_healthy("a", "b"))
        for gate in gates.values():
            gate.close()
            gate.requests = 0
        await eventually_async(lambda: all(gate.requests > TIMEOUTS for gate in gates.values()), 60)
        async with trio.open_nursery() as clients:
            arrived = sum(gate.requests for gate in gates.values())
            for _ in range(10):
                clients.start_soon(request)
            await eventually_async(
                lambda: responses or sum(g.requests for g in gates.values()) >= arrived + 10
            )
            for gate in gates.values():
                gate.open()
        assert set(responses) == {"a", "b"}
        assert caplog.messages.count("health checks time out: keeping the last servers in rotation") == 1
        gates["b"].close()
        await eventually_async(lambda: has_healthy("a"), 60)
        assert {await Client(site).get() for _ in range(4)} == {"a"}
