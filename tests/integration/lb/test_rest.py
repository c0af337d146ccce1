"""What a load balancer asks HAProxy while nothing happens."""

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.poller import IDLE_INTERVAL
from tests.integration.lb.run_harness import balancing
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

    def hurries() -> bool:
        polls = [at for at, command in sent if command == POLL]
        return polls[-1] - polls[-4] < IDLE_INTERVAL

    monkeypatch.setattr(CommandSocket, "ask", record)
    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await eventually_async(rests, what="one command per second")
        scene.crash("a")
        await eventually_async(hurries, what="frequent polls")
