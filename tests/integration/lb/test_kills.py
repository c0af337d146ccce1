"""Killing gossip-lb at any moment leaves a complete, valid haproxy.cfg, and HAProxy keeps serving.

These are the short tests. The long-running version is in tests/e2e/lb.
"""

from pathlib import Path

import pytest
import trio

from tests.support.crash_loop import MasterProxy, victim
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.system, pytest.mark.haproxy, pytest.mark.trio]


def candidates(directory: Path) -> list[Path]:
    return list(directory.glob(".lb.*.tmp"))


async def test_killed_before_the_rename(tmp_path: Path) -> None:
    # Kill between validation and rename. sync/test_config_file.py kills at each individual system call.
    killer = tmp_path / "validate"
    killer.write_text('haproxy -c -f "$1" && kill -9 $PPID')
    async with victim(HAProxySite(tmp_path)) as scene:
        await scene.kill()
        before = scene.site.config.read_bytes()
        scene.start("--start-haproxy", "--validate-command", f"sh {killer} {{file}}")
        scene.move()
        await scene.wait_dead()
        assert scene.site.config.read_bytes() == before
        assert candidates(tmp_path) != [], "it was there, and the rename still to come"
        await scene.assert_intact()
        scene.start("--start-haproxy")
        await scene.assert_recovered()
        # a later swap may briefly have its own candidate
        await eventually_async(lambda: candidates(tmp_path) == [])


@pytest.mark.parametrize("forward_first", [False, True], ids=["before_the_reload", "before_the_verification"])
async def test_killed_by_name(tmp_path: Path, forward_first: bool) -> None:
    site = HAProxySite(tmp_path)
    async with victim(site) as scene, trio.open_nursery() as nursery:
        await scene.kill()
        before = site.config.read_bytes()
        proxy = MasterProxy(site, tmp_path / "proxy.sock")
        proxy.forward_first = forward_first
        await nursery.start(proxy.run)
        proxy.target = scene
        scene.start("--mode", "reload", master_socket=proxy.path)
        scene.move()
        await scene.wait_dead()
        assert site.config.read_bytes() != before, "the swap comes before the reload"
        await scene.assert_intact()
        scene.start("--mode", "reload", master_socket=proxy.path)
        await scene.assert_recovered()
        await scene.kill()
        nursery.cancel_scope.cancel()
