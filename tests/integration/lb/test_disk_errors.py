"""On a full disk or with unusable state files, HAProxy keeps serving and gossip-lb keeps running."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import trio

from lb.demo.web import WebServer
from lb.state_files.directory import Directory, SwapError
from tests.integration.lb.run_harness import balancing, is_served_by, lb_config, prepare, under_load
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HOST, HAProxySite, end_haproxy, web_servers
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
    if subprocess.run(
        [mount, "-t", "tmpfs", "-o", "size=256k,nr_inodes=64", "none", disk], check=False
    ).returncode:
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


def use_all_inodes(disk: Path) -> Path:
    full = disk / "full"
    full.mkdir()
    with suppress(OSError):
        for number in count():
            (full / str(number)).touch()
    return full


class Writes:
    """Lets the writes of the files in `failing` fail, as on a full disk, and records all names."""

    def __init__(self, monkeypatch):
        self.failing, self.names = set(), set()
        candidate = Directory.candidate

        def write_or_fail(directory, name, content):
            self.names.add(name)
            if name in self.failing:
                raise SwapError(f"cannot write {name}: No space left on device")
            return candidate(directory, name, content)

        monkeypatch.setattr(Directory, "candidate", write_or_fail)


class Hosts:
    """The hosts of a site, each with an agent and an application."""

    def __init__(self, scene, nursery):
        self.scene, self.nursery, self.running = scene, nursery, {}

    async def add(self, name):
        application = WebServer(name)
        port = await self.nursery.start(application.run, HOST, 0)
        self.running[name] = await self.scene.join_server(name, port), application
        await eventually_async(partial(is_served_by, self.scene.site, name))

    async def replace(self, old, new):
        await self.add(new)
        agent, application = self.running.pop(old)
        await agent.leave()
        await eventually_async(partial(self.has_removed, old))
        application.stop()

    async def has_removed(self, name):
        return all(each.server != name for each in (await self.scene.haproxy.runtime.table()).addresses)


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


WRITTEN = {"haproxy.cfg", *(f".lb.{name}" for name in ("good", "worker", "members", "history"))}
"""The files that a change of the servers writes."""


@pytest.mark.trio
@pytest.mark.parametrize(
    "failing", [*({name} for name in sorted(WRITTEN)), WRITTEN], ids=lambda names: " ".join(sorted(names))
)
async def test_each_change_reaches_haproxy_while_a_write_fails(site, monkeypatch, failing):
    writes = Writes(monkeypatch)
    async with balancing(site) as scene, trio.open_nursery() as nursery:
        hosts = Hosts(scene, nursery)
        await hosts.add("a")
        await scene.runs("a")
        writes.failing, writes.names = failing, set()
        async with under_load(site):
            await hosts.replace("a", "b")
            await hosts.replace("b", "c")
        writes.failing = set()
        await scene.runs("c")
        assert writes.names <= WRITTEN
        nursery.cancel_scope.cancel()


@pytest.mark.trio
async def test_changes_reach_haproxy_after_a_restart_on_a_full_disk(site, monkeypatch):
    writes = Writes(monkeypatch)
    async with trio.open_nursery() as nursery:
        async with balancing(site, stop_haproxy_on_exit=False) as scene:
            hosts = Hosts(scene, nursery)
            await hosts.add("a")
            await scene.runs("a")
            processes = await scene.haproxy.processes()
            writes.failing = WRITTEN
            await hosts.replace("a", "b")
        try:
            async with balancing(site, start_haproxy=False, stop_haproxy_on_exit=False) as hosts.scene:
                await hosts.add("c")
                await hosts.replace("c", "d")
                await hosts.replace("d", "e")
                writes.failing = set()
                await eventually_async(lambda: "e" in hosts.scene.servers())
                assert "b" in hosts.scene.servers()  # only the worker had this server, which still serves
                _, application = hosts.running["b"]
                application.stop()
                await eventually_async(partial(hosts.has_removed, "b"))
        finally:
            with trio.CancelScope(shield=True):
                end_haproxy(await scene.haproxy.processes() or processes)
        nursery.cancel_scope.cancel()


@pytest.mark.trio
@pytest.mark.system
@pytest.mark.parametrize("exhaust", [fill, use_all_inodes])
@pytest.mark.parametrize("is_user_managed", [False, True])
async def test_ten_hosts_are_replaced_on_a_full_disk(small, exhaust, is_user_managed):
    if is_user_managed:
        write(small)
    async with balancing(small, **FLAGS if is_user_managed else {}) as scene, trio.open_nursery() as nursery:
        hosts = Hosts(scene, nursery)
        old, new = ([f"{kind}-{number}" for number in range(10)] for kind in ("old", "new"))
        for name in old:
            await hosts.add(name)
        await scene.runs(*old)
        full = exhaust(small.directory)
        async with under_load(small):
            for pair in zip(old, new, strict=True):
                await hosts.replace(*pair)
            assert scene.servers() == old
            shutil.rmtree(full) if full.is_dir() else full.unlink()
            await scene.runs(*new)
        nursery.cancel_scope.cancel()
