"""Hundreds of reloads under long requests, and a server that is not ready yet."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.demo.web import WebServer
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings, ConfigApplier
from lb.haproxy.sync.runtime_update import Mode
from tests.e2e.lb.acceptance_harness import show
from tests.integration.lb.haproxy.sync.applier_harness import desired, make_applier, sync_target
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.trio]
RELOADS = 200
LONG_REQUESTS = 50
EARLY = 5.0
"""Seconds for which a member is announced before its server listens."""
MEGABYTE = 1024


@asynccontextmanager
async def applying(site: HAProxySite, content: bytes, **config: object) -> AsyncIterator[ConfigApplier]:
    """Run HAProxy with `content`, and an applier that has found it so."""
    file = ConfigFile(site.config, Validator(timeout=60))
    async with site.running(content), trio.open_nursery() as nursery:
        file.open()
        applier = make_applier(sync_target(site, file), ApplierSettings(min_reload_interval=0.0, **config))
        nursery.start_soon(applier.run)
        await deploy(site, applier, content)
        yield applier
        nursery.cancel_scope.cancel()
    file.close()


async def deploy(site: HAProxySite, applier: ConfigApplier, content: bytes) -> None:
    """Wait until HAProxy runs `content`."""
    good = site.directory / ".lb.good"
    applier.want(desired(content, "a test"))
    await eventually_async(lambda: good.exists() and good.read_bytes() == content, 60)


def resident(pid: int) -> int:
    """Return the memory of a process in kB."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0])


async def test_reloads_cut_no_long_request_and_leave_nothing_behind(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = HAProxySite(tmp_path)
    load = Load(LoadTarget(HOST, site.port))
    async with web_servers("slow", delay=1.0) as slow, web_servers("quick") as quick:
        contents = [site.content(slow), site.content(slow | quick)]
        async with applying(site, contents[0], mode=Mode.RELOAD) as applier:
            async with trio.open_nursery() as nursery:
                for _ in range(LONG_REQUESTS):
                    nursery.start_soon(partial(load.run_client, keep_alive=True))
                most, before = 0, 0
                for number in range(1, RELOADS + 1):
                    await deploy(site, applier, contents[number % 2])
                    found = await site.haproxy.master.processes()
                    most = max(most, 1 + len(found.old_workers))
                    if number == RELOADS // 10:  # the allocator has its size
                        before = resident(found.master)
                load.stop()
            growth = resident(found.master) - before
    tally = load.tally
    show(
        capsys,
        f"{applier.swaps} reloads, {tally.sent} requests of a second or none, {tally.failed} failed; "
        f"at most {most} workers; the master grew by {growth} kB",
    )
    assert tally.failures == {}
    assert most <= ApplierSettings().max_old_workers + 1
    assert growth <= MEGABYTE


async def test_a_member_that_is_announced_before_its_server_listens_fails_no_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site, late = HAProxySite(tmp_path), WebServer("late")
    load = Load(LoadTarget(HOST, site.port))
    async with (
        web_servers("a") as ports,
        applying(site, site.content(ports)) as applier,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(load.run_open_loop, 100.0, 1.0, Random(1))
        port = free_port()
        applier.want(desired(site.content(ports | {"late": port}), "late joined"))
        await trio.sleep(EARLY)
        await nursery.start(late.run, HOST, port)
        start = trio.current_time()
        await eventually_async(lambda: late.served, 60)
        took = trio.current_time() - start
        load.stop()
        late.stop()
    sent, failed = load.tally.sent, load.tally.failed
    show(capsys, f"{sent} requests, {failed} failed; first one {1000 * took:.0f} ms after the server listens")
    assert load.tally.failures == {}
