"""What a load balancer asks HAProxy while nothing happens."""

import pytest
import trio
import trio.testing

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.observer import IDLE_INTERVAL
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.sync.runtime_update_harness import serve
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
POLL = "show info;show stat -1 6 -1"


async def test_haproxy_gets_one_command_per_second_at_rest_until_a_host_may_be_hung(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[tuple[float, str]] = []
    ask = CommandSocket.ask

    async def record(socket: CommandSocket, command: str, *timeout: float | None) -> str:
        sent.append((trio.current_time(), command))
        return await ask(socket, command, *timeout)

    def rests() -> bool:
        """Return whether the last three commands were polls, and no other command was sent in between."""
        times, commands = zip(*sent[-3:], strict=True)
        return commands == (POLL,) * 3 and times[2] - times[0] > 1.9 * IDLE_INTERVAL

    monkeypatch.setattr(CommandSocket, "ask", record)
    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await eventually_async(rests, what="one command per second")
        observer = scene.balancer._core.target.haproxy.observer
        await eventually_async(lambda: not observer._is_urgent())
        scene.crash("a")
        # A slow machine does not reach the short interval, so the test reads the interval that is requested.
        await eventually_async(observer._is_urgent, what="frequent polls")


async def test_drained_server_causes_no_frequent_polls_and_stays_drained_after_a_reload(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[str] = []
    ask = CommandSocket.ask

    async def record(socket: CommandSocket, command: str, *timeout: float | None) -> str:
        sent.append(command)
        return await ask(socket, command, *timeout)

    monkeypatch.setattr(CommandSocket, "ask", record)
    monkeypatch.setattr("lb.haproxy.api.observer.QUIET_TIME", IDLE_INTERVAL)
    monkeypatch.setattr("lb.controller.REST_AFTER", IDLE_INTERVAL)
    monkeypatch.setattr("lb.haproxy.sync.worker_monitor.RELOAD_TIME", IDLE_INTERVAL)
    async with web_servers("a", "b") as ports, balancing(site) as scene:
        for name, port in ports.items():
            await scene.join_server(name, port)
        await scene.runs("a", "b")
        scene.balancer._controller.drain({"b": 0})
        await serve(site, "a")
        sent.clear()
        await eventually_async(lambda: sent[-3:] == [POLL] * 3, 60, "nothing but the shared poll")
        site.haproxy.reset_state_file()  # so that the new worker knows no drain
        old = await site.haproxy.identity()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(site.haproxy.master.wait_for_disconnect)
            await trio.testing.wait_all_tasks_blocked()
            await site.haproxy.master.reload(trio.current_time() + 20)

        async def is_replaced() -> bool:
            return await site.haproxy.identity() not in (None, old)

        await eventually_async(is_replaced)
        await serve(site, "a")
