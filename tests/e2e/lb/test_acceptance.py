"""Many kills and many reloads under load. Each test prints what it measured."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from random import Random
from statistics import median

import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings
from lb.haproxy.sync.runtime_update import Mode
from tests.e2e.lb.acceptance_harness import show, wait_listening
from tests.integration.lb.haproxy.sync.applier_harness import desired, make_applier, sync_target
from tests.support.crash_loop import kill_at_random, victim
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.timeout(3600)]


@pytest.mark.trio
async def test_200_kills_over_50_swaps_leave_a_whole_file_and_haproxy_serving(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with victim(HAProxySite(tmp_path)) as scene:
        await kill_at_random(scene, 200, Random(11))
        tally, swaps = scene.load.tally, scene.swaps()
        show(capsys, f"{scene.kills} kills, {swaps} swaps, {tally.sent} requests, {tally.failed} failed")
        assert scene.kills >= 200
        assert swaps >= 50
        assert tally.failures == {}


@contextmanager
def servers(*names: str) -> Iterator[dict[str, int]]:
    """Run web servers as processes, so that they do not share a core with the load."""
    ports = {name: free_port() for name in names}
    command = [sys.executable, "-m", "lb.demo.web", "--bind"]
    running = [subprocess.Popen([*command, f"{HOST}:{port}", "--name", name]) for name, port in ports.items()]
    try:
        yield ports
    finally:
        for process in running:
            process.kill()
            process.wait()


@pytest.mark.trio
async def test_50_swaps_by_reload_under_50_000_requests_lose_none(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site, rng = HAProxySite(tmp_path), Random(5)
    with servers("a", "b", "c") as ports:
        await wait_listening(ports)
        async with site.running(site.content(ports)):
            file = ConfigFile(site.config, Validator(timeout=60))
            file.open()
            applier = make_applier(
                sync_target(site, file), ApplierSettings(min_reload_interval=0.0, mode=Mode.RELOAD)
            )
            load = Load(LoadTarget(HOST, site.port))
            reloads: list[float] = []
            async with trio.open_nursery() as nursery:
                for _ in range(10):
                    nursery.start_soon(partial(load.run_client, keep_alive=True))
                    nursery.start_soon(partial(load.run_client, keep_alive=False))
                for _ in range(60):
                    thinking = partial(load.run_client, keep_alive=True, think=lambda: rng.uniform(0.0, 0.2))
                    nursery.start_soon(thinking)
                nursery.start_soon(applier.run)
                for number in range(1, 51):
                    # Servers come and go: `a` stays, the others alternate.
                    some = {name: ports[name] for name in ("a", "b" if number % 2 else "c")}
                    content = site.content(some)
                    start = trio.current_time()
                    applier.want(desired(content, f"swap {number}"))
                    good = site.directory / ".lb.good"
                    await eventually_async(lambda c=content, g=good: g.exists() and g.read_bytes() == c, 60)
                    reloads.append(trio.current_time() - start)
                    await eventually_async(lambda n=number: load.tally.sent >= 1000 * n, 60)
                load.stop()
                await eventually_async(lambda: load.tally.sent == load.tally.answered + load.tally.failed)
                nursery.cancel_scope.cancel()
            file.close()
    tally = load.tally
    show(
        capsys,
        f"{applier.swaps} swaps by reload, {tally.sent} requests, {tally.failed} failed; from wish to "
        f"verified worker median {1000 * median(reloads):.0f} ms, slowest {1000 * max(reloads):.0f} ms",
    )
    assert applier.swaps == 50
    assert tally.sent >= 50_000
    assert tally.failures == {}
