"""Which changes of the file system end the wait of a `FileWatch`, on a virtual clock."""

import os
from pathlib import Path

import pytest
import trio

from lb.system.file_watch import SAFETY_INTERVAL, FileWatch, WatchedFiles, stamps_of

pytestmark = pytest.mark.trio


@pytest.fixture
def top(tmp_path: Path) -> Path:
    """A directory like a Kubernetes volume: ``file`` links to ``data/file``, and ``data`` links to ``v1``."""
    for version in ("v1", "v2"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "file").write_text(version)
    (tmp_path / "data").symlink_to("v1")
    (tmp_path / "next").symlink_to(tmp_path / "v2")
    (tmp_path / "file").symlink_to(f"../{tmp_path.name}/data/file")
    (tmp_path / "loop").symlink_to("loop")
    os.link(tmp_path / "v1/file", tmp_path / "hard")
    return tmp_path


async def seconds_waited(watch: FileWatch) -> float:
    started = trio.current_time()
    await watch.wait()
    return trio.current_time() - started


CHANGES = {
    "write": ("file", lambda top: (top / "v1/file").write_text("new")),
    "write through another name": ("file", lambda top: (top / "hard").write_text("new")),
    "permissions": ("file", lambda top: (top / "v1/file").chmod(0o600)),
    "removal": ("file", lambda top: (top / "v1/file").unlink()),
    "rename over the file": ("file", lambda top: (top / "v2/file").replace(top / "v1/file")),
    "link to a directory replaced": ("file", lambda top: (top / "next").replace(top / "data")),
    "directory renamed": ("file", lambda top: (top / "v1").rename(top / "old")),
    "endless link removed": ("loop", lambda top: (top / "loop").unlink()),
    "missing directory created": ("new/file", lambda top: (top / "new").mkdir()),
    "entry of a directory created": ("data", lambda top: (top / "v1/other").touch()),
}


@pytest.mark.needs("local_disk")
@pytest.mark.parametrize("change", CHANGES)
async def test_change_ends_one_wait(top, change, autojump_clock):
    path, act = CHANGES[change]
    with FileWatch() as watch:
        watch.follow([top / path])
        act(top)
        assert await seconds_waited(watch) < 1
        assert await seconds_waited(watch) == pytest.approx(SAFETY_INTERVAL)


@pytest.mark.needs("local_disk")
async def test_other_files_do_not_end_the_wait(top, autojump_clock):
    with FileWatch() as watch:
        watch.follow([top / "v2"])
        watch.follow([top / "file"])
        for other in ("other", "v1/other", "v2/file"):
            (top / other).write_text("new")
        assert await seconds_waited(watch) == pytest.approx(SAFETY_INTERVAL)


async def test_file_that_is_not_on_a_local_disk_is_polled(top, autojump_clock):
    with FileWatch() as watch:
        watch.follow([top / "file", Path("/proc/self/stat")])
        assert await seconds_waited(watch) == 0


async def test_change_is_reported_only_when_two_polls_agree(top, autojump_clock):
    polls, unsettled = iter("aabcddd"), []
    with WatchedFiles(lambda: [Path("/proc/self/stat")], lambda _: next(polls), 1.0) as files:
        assert await files.settled_change("a", on_unsettled=lambda: unsettled.append(1)) == "d"
        assert len(unsettled) == 3


async def test_unchanged_files_are_reported_at_first_and_then_only_at_a_deadline(top, autojump_clock):
    with WatchedFiles(lambda: [top / "file", top / "missing"], stamps_of, 1.0) as files:
        known = await files.settled_change(None)
        assert list(known) == [top / "file"]
        deadline = trio.current_time() + 3.5 * SAFETY_INTERVAL
        assert await files.settled_change(known, deadline) == known
        assert trio.current_time() >= deadline
        (top / "next").replace(top / "data")
        assert await files.settled_change(known) != known
