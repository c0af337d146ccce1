"""When gossip-lb stops HAProxy, `stop_timeout` alone says how long the requests in flight may take."""

import pytest
import trio

from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import Gate, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SHORT, LONG = 0.05, 100


@pytest.mark.parametrize(("stop_timeout", "other_timeouts"), [(LONG, SHORT), (SHORT, LONG)])
async def test_request_in_flight_may_take_the_stop_timeout(
    site: HAProxySite, monkeypatch, stop_timeout: float, other_timeouts: float
) -> None:
    monkeypatch.setattr("lb.haproxy.process.supervisor.KILL_TIMEOUT", other_timeouts)
    gate, responses = Gate(), []

    async def send_request() -> None:
        try:
            responses.append(await get(site))
        except trio.BrokenResourceError:
            responses.append("")

    async def respond_late() -> None:
        await trio.sleep(20 * SHORT)  # the request outlasts every other timeout
        gate.open()

    settings = {"stop_timeout": stop_timeout, "haproxy": {"timeout_server": "1h"}}
    async with (
        web_servers("a", gate=gate) as ports,
        trio.open_nursery() as nursery,
        balancing(site, **settings) as scene,  # stops HAProxy at the end of the block
    ):
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        nursery.start_soon(send_request)
        await eventually_async(lambda: gate.requests)
        if stop_timeout == LONG:
            nursery.start_soon(respond_late)
    assert responses[0].startswith("HTTP/1.1 200") is (stop_timeout == LONG)
