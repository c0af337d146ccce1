"""On a full disk or with unusable state files, HAProxy keeps serving and gossip-lb keeps running."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from tests.integration.lb.run_harness import balancing, lb_config, prepare
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = pytest.mark.haproxy

DISPENSABLE = [
    "good",
    "worker",
    "carried",
    "members",
    "manual",
    "haproxy",
    "history",
    "control",
    "drains",
    "start",
]


@pytest.fixture
def small(tmp_path: Path) -> Iterator[HAProxySite]:
    """Provide a sandbox on a small file system of its own."""
    disk = tmp_path / "disk"
    disk.mkdir()
    mount = shutil.which("mount") or "mount"
    if subprocess.run([mount, "-t", "tmpfs", "-o", "size=256k", "none", disk], check=False).returncode:
        pytest.skip("THIS USER MAY NOT MOUNT: run as root")
    try:
        yield HAProxySite(disk)
    finally:
        subprocess.run(["umount", "-l", disk], check=True)


def fill(disk: Path) -> Path:
    full = disk / "full"
    with suppress(OSError), full.open("wb", buffering=0) as file:
        while True:
            file.write(bytes(1024))
    return full


async def is_answered(site: HAProxySite) -> bool:
    with suppress(OSError):
        return "503" in await get(site)
    return False


@pytest.mark.trio
@pytest.mark.parametrize("has_run", [False, True])
@pytest.mark.system
async def test_haproxy_starts_on_a_full_disk_and_gets_servers_once_there_is_room(
    small: HAProxySite, has_run: bool, caplog: pytest.LogCaptureFixture
) -> None:
    write(small)
    if has_run:
        async with balancing(small, **FLAGS):
            await eventually_async(partial(is_answered, small))
    full = fill(small.directory)
    prepare(lb_config(small, **FLAGS))
    assert "it cannot be replaced now" in caplog.text
    reload_timeout = 3  # waits for the admin socket, which the unchanged file does not define
    async with web_servers("a") as ports, balancing(small, **FLAGS, reload_timeout=reload_timeout) as scene:
        await eventually_async(partial(is_answered, small))
        full.unlink()
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        async for attempt in Retry():
            with attempt:
                assert "200 OK" in await get(small)


@pytest.mark.trio
async def test_directories_in_place_of_state_files_do_not_block_servers(site: HAProxySite) -> None:
    write(site)
    for name in DISPENSABLE:
        (site.directory / f".lb.{name}" / "full").mkdir(parents=True)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        async for attempt in Retry():
            with attempt:
                assert "200 OK" in await get(site)
