"""Deploys while something is wrong with one of two balancers: they end, say why, and lose no request.

The visitors ask the other balancer.
"""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from tests.compat.versions import program_of
from tests.e2e.availability.processes import end, start
from tests.e2e.availability.runner import ScenarioResult
from tests.e2e.availability.site import ProcessSite, loopback
from tests.support.agents import SERF

pytestmark = [pytest.mark.haproxy, pytest.mark.soak, pytest.mark.trio, pytest.mark.timeout(600)]

SERVERS = {"web-1": "web", "web-2": "web"}
ROUNDS = 5
Trouble = Callable[[ProcessSite, trio.Nursery], Awaitable[None]]


async def nothing(_site: ProcessSite, _nursery: trio.Nursery) -> None:
    """All is well."""


async def freeze(site: ProcessSite, _nursery: trio.Nursery) -> None:
    """A person has ordered that its file stays as it is."""
    await site.freeze(site.balancers[1])
    site.record.frozen.clear()  # the visitors do not ask this one


async def halt(site: ProcessSite, _nursery: trio.Nursery) -> None:
    """Its process stands still."""
    site.balancers[1].send(signal.SIGSTOP)


async def kill(site: ProcessSite, _nursery: trio.Nursery) -> None:
    """It has just died, and nobody knows yet."""
    site.balancers[1].send(signal.SIGKILL)


async def restart(site: ProcessSite, nursery: trio.Nursery) -> None:
    """It restarts meanwhile."""
    nursery.start_soon(site.balancers[1].restart_program)


async def stop_haproxy(site: ProcessSite, nursery: trio.Nursery) -> None:
    """Its HAProxy restarts meanwhile."""
    nursery.start_soon(site.balancers[1].restart_haproxy)


async def serf(site: ProcessSite, nursery: trio.Nursery) -> None:
    """There is a third one, which follows the cluster by Serf and scripts."""
    place = loopback()()
    seed = site.balancer.place.address
    flags = [
        f"-bind={place.address}",
        f"-rpc-addr={place.address}:7373",
        f"-retry-join={seed}",
        "-tag=role=lb",
    ]
    agent = await start([*SERF, "agent", "-node=lb-3", *flags], site.folder / "serf.log")
    await trio.sleep(3)
    nursery.start_soon(end_later, agent)


async def end_later(process: trio.Process) -> None:
    try:
        await trio.sleep_forever()
    finally:
        with trio.CancelScope(shield=True):
            process.kill()
            await process.wait()


@pytest.mark.parametrize(
    ("trouble", "code", "version"),
    [
        (nothing, 0, ""),
        (freeze, 0, ""),
        (halt, 0, ""),
        (kill, 0, ""),
        (restart, 0, ""),
        (stop_haproxy, 0, ""),
        (nothing, 0, "81c6da5"),
        (serf, 0, ""),
    ],
)
async def test_a_deploy_ends_whatever_is_wrong_with_a_balancer(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], trouble: Trouble, code: int, version: str
) -> None:
    site = ProcessSite(tmp_path, loopback(), balancers=2)
    if version:
        site.balancers[1].command = program_of(version, tmp_path / version, "lb")

    async def deploy() -> list[int]:
        async with trio.open_nursery() as nursery:
            await trouble(site, nursery)
            codes = [await site.replace(name) for name in SERVERS]
            nursery.cancel_scope.cancel()
        return codes

    codes, told = await deploying(site, deploy)
    with capsys.disabled():
        print(f"\n{trouble.__doc__} {version}: codes {codes}, {told}")  # noqa: T201
    assert codes == [code, code]


async def test_two_hosts_that_deploy_at_once_let_each_other_go(tmp_path: Path) -> None:
    """One balancer may hear first of the one, and the other of the other: then each waits for both."""
    site = ProcessSite(tmp_path, loopback(), balancers=2)
    codes: list[int] = []

    async def replace(name: str) -> None:
        codes.append(await site.replace(name))

    async def deploy() -> list[int]:
        for _ in range(ROUNDS):
            async with trio.open_nursery() as nursery:
                for name in SERVERS:
                    nursery.start_soon(replace, name)
        return codes

    _, told = await deploying(site, deploy)
    assert codes == [0] * 2 * ROUNDS, told


async def deploying(site: ProcessSite, deploy: Callable[[], Awaitable[list[int]]]) -> tuple[list[int], str]:
    """Return what `deploy` returns, and the story in words; no request of the visitors may fail meanwhile."""
    try:
        await site.start(SERVERS)
        command = [
            sys.executable,
            "-m",
            "tests.e2e.availability.clients",
            "web",
            "1",
            site.balancer.place.address,
        ]
        visitors = await start(command, site.folder / "visits.log")
        await trio.sleep(2)
        begin = time.monotonic()
        codes = await deploy()
        took = time.monotonic() - begin
        await end(visitors, signal.SIGTERM)
        trial = ScenarioResult(site, [], begin)
        trial.finish()
    finally:
        await site.stop()
    assert not trial.faults, trial.report()
    notes = "\n".join(f"  {at - begin:.1f} {text}" for at, text in site.notes)
    return codes, f"{took:.1f} s, {trial.summary()}\n{notes}"
