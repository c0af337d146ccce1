"""Servers leave and are killed as soon as they are drained. No request may fail, including POSTs."""

import signal
import subprocess
from pathlib import Path
from statistics import median

import pytest
import trio

from gossip.agent.config.settings import LEAVE_TIMEOUT
from gossip.agent.service import Agent
from gossip.serf.members import MemberStatus
from tests.e2e.lb.acceptance_harness import show
from tests.integration.lb.queries.responder_harness import Farm, farm
from tests.integration.lb.run_harness import balancing
from tests.support.agents import OURS
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.trio]
REQUESTS = 60_000
CLIENTS = 40
LEAVES = 20


class Rollout(Farm):
    """Starts and stops servers together with their agents."""

    def __init__(self, *where: object) -> None:
        super().__init__(*where)
        self.arrivals: list[float] = []
        self.drains: list[float] = []
        self._agents: dict[str, Agent] = {}

    async def start(self, name: str) -> None:
        port = await self.serve(name, 0)
        self._agents[name] = await self.scene.join_server(name, port)

    async def replace(self, old: str, new: str) -> None:
        start = trio.current_time()
        await self.start(new)
        await eventually_async(lambda: any(load.tally.by_server[new] for load in self.loads), 60)
        self.arrivals.append(trio.current_time() - start)
        start = trio.current_time()
        leaver = self._agents.pop(old)
        leaver.request_leave()
        # The member stays in the leaving state until all load balancers have drained its server.
        await eventually_async(lambda: leaver.members()[0].status is MemberStatus.LEFT, 60)
        self.kill(old)
        self.drains.append(trio.current_time() - start)


async def test_replacing_all_servers_fails_no_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with balancing(HAProxySite(tmp_path)) as scene, trio.open_nursery() as nursery:
        rollout = Rollout(scene, nursery)
        for number in range(3):
            await rollout.start(f"s{number}")
        await scene.runs("s0", "s1", "s2")
        await rollout.request(CLIENTS)
        replaced = 0
        while sum(load.tally.sent for load in rollout.loads) < REQUESTS:
            await rollout.replace(f"s{replaced}", f"s{replaced + 3}")
            replaced += 1
        failures = await rollout.finish()
        reloads = (await scene.haproxy.master.processes()).reloads
        nursery.cancel_scope.cancel()
    sent = sum(load.tally.sent for load in rollout.loads)
    first, drained = median(rollout.arrivals), median(rollout.drains)
    show(
        capsys,
        f"{replaced} servers replaced, {reloads} reloads, {sent} requests, {sum(failures.values())} failed; "
        f"first answer after {first:.2f} s, drained after {drained:.3f} s (median)",
    )
    assert failures == {}


def start_agent(name: str, port: int, seed: str) -> subprocess.Popen[bytes]:
    """Start an agent as a separate process that is stopped with SIGTERM, as in a container."""
    flags = (f"--node={name}", f"--bind={HOST}:{free_port()}", "--rpc-addr=", f"--join={seed}")
    return subprocess.Popen([*OURS, "agent", *flags, "--tag=role=backend", f"--tag=port={port}"])


async def test_leave_right_after_a_reload_does_not_abort_a_slow_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    took: list[float] = []
    async with farm(HAProxySite(tmp_path)) as scene:
        seed = str(scene.scene.agent.driver.transport.address)
        await scene.scene.join_server("stays", await scene.serve("stays", 0.2))
        for number in range(LEAVES):
            name = f"s{number}"
            process = start_agent(name, await scene.serve(name, 0.2), seed)
            try:
                await scene.scene.runs("stays", name)
                if not number:
                    await scene.request(CLIENTS)
                await eventually_async(lambda name=name: scene.loads[1].tally.by_server[name] > CLIENTS)
                if number % 2:
                    await scene.scene.haproxy.master.reload(trio.current_time() + 20)
                start = trio.current_time()
                process.send_signal(signal.SIGTERM)
                assert await trio.to_thread.run_sync(process.wait, 20) == 0
                took.append(trio.current_time() - start)
                scene.kill(name)
            finally:
                process.kill()
        failures = await scene.finish()
    sent = sum(load.tally.sent for load in scene.loads)
    show(
        capsys,
        f"{LEAVES} leaves, {sent} requests of 200 ms, {sum(failures.values())} failed; SIGTERM to exit "
        f"{median(took):.2f} s (median), {max(took):.2f} s at most",
    )
    assert failures == {}
    assert max(took) <= LEAVE_TIMEOUT
