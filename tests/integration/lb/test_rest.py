"""What a load balancer asks HAProxy while nothing happens."""

from typing import NamedTuple

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.observer import IDLE_INTERVAL
from tests.integration.lb.haproxy.sync.runtime_update_harness import serve
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
POLL = "show info;show stat -1 7 -1"


class Sent(NamedTuple):
    time: float
    command: str


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[Sent]:
    """Provide the commands that HAProxy has got."""
    commands: list[Sent] = []
    ask = CommandSocket.ask

    async def record(socket: CommandSocket, command: str, *timeout: float | None, **options) -> str:
        commands.append(Sent(trio.current_time(), command))
        return await ask(socket, command, *timeout, **options)

    monkeypatch.setattr(CommandSocket, "ask", record)
    return commands


def has_rested(sent: list[Sent]) -> bool:
    """Return whether there were three polls in a row at the idle interval. Later commands do not matter."""
    return any(
        first.command == second.command == third.command == POLL
        and third.time - first.time > 1.9 * IDLE_INTERVAL
        for first, second, third in zip(sent, sent[1:], sent[2:], strict=False)
    )


async def test_haproxy_gets_one_command_per_second_at_rest_until_a_host_may_be_hung(
    site: HAProxySite, sent: list[Sent]
) -> None:
    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        sent.clear()
        await eventually_async(lambda: has_rested(sent), what="one command per second")
        observer = scene.balancer._core.target.haproxy.observer
        await eventually_async(lambda: not observer._is_urgent())
        scene.crash("a")
        # A slow machine does not reach the short interval, so the test reads the interval that is requested.
        await eventually_async(observer._is_urgent, what="frequent polls")


async def test_drained_server_causes_no_frequent_polls_and_stays_drained_after_a_reload(
    site: HAProxySite, sent: list[Sent], monkeypatch: pytest.MonkeyPatch
) -> None:
    # While a server is drained, the states are read once per `QUIET_TIME`. Three polls must fit in between.
    monkeypatch.setattr("lb.haproxy.api.observer.QUIET_TIME", 5 * IDLE_INTERVAL)
    monkeypatch.setattr("lb.controller.REST_AFTER", IDLE_INTERVAL)
    monkeypatch.setattr("lb.haproxy.sync.worker_monitor.RELOAD_TIME", IDLE_INTERVAL)
    async with web_servers("a", "b") as ports, balancing(site) as scene:
        for name, port in ports.items():
            await scene.join_server(name, port)
        await scene.runs("a", "b")
        scene.balancer._controller.drain({"b": 0})
        await serve(site, "a")
        sent.clear()
        await eventually_async(lambda: has_rested(sent), what="nothing but the shared poll")
        site.haproxy.reset_state_file()  # so that the new worker knows no drain
        old = await site.haproxy.identity()
        await site.haproxy.master.reload(trio.current_time() + TIMEOUT)

        async def is_replaced() -> bool:
            return await site.haproxy.identity() not in (None, old)

        await eventually_async(is_replaced)
        await serve(site, "a")
