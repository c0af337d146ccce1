"""Swapping haproxy.cfg: readers see the old or the new file, never a mix, and failures are explained."""

import errno
import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from gossip.errors import ConfigError
from lb.haproxy.backend.waiting.script import COPY_NAME
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile, RejectedError
from lb.haproxy.files.preflight import try_rename
from lb.haproxy.files.swap import MAX_CONFIG_BYTES
from lb.haproxy.process.validate import Validator
from lb.state_files import directory as directories
from lb.state_files.directory import SwapError
from tests.support.file_errors import failing
from tests.support.paths import ROOT

ACCEPT = Validator(("true", "{file}"))
REFUSE = Validator(("sh", "-c", "echo '[ALERT] no good'; exit 1", "{file}"))
OLD = b"old\n"
NEW = b"new\n"


@pytest.fixture
def target(tmp_path: Path) -> Path:
    path = tmp_path / "haproxy.cfg"
    path.write_bytes(OLD)
    return path


def opened(target: Path, validator: Validator = ACCEPT) -> ConfigFile:
    file = ConfigFile(target, validator)
    file.open()
    return file


def candidates(target: Path) -> list[Path]:
    return list(target.parent.glob(".lb.*.tmp"))


def last_change(path: Path) -> tuple[int, int, int]:
    """Return the metadata that changes when a file's content, owner or mode is written, but not on reads."""
    found = path.stat()
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns


def test_swap_replaces_the_content(target: Path) -> None:
    file = opened(target)
    assert file.swap(NEW)
    assert target.read_bytes() == NEW
    assert candidates(target) == []
    file.close()


def test_swap_works_on_a_file_system_whose_exchange_only_renames(target: Path, monkeypatch) -> None:
    renameat2 = directories._renameat2
    monkeypatch.setattr(
        directories,
        "_renameat2",
        lambda *args: renameat2(*args[:-1], args[-1] & ~directories.RENAME_EXCHANGE),
    )
    with closing(opened(target)) as file:
        assert file.swap(NEW, may_replace=[OLD])
    assert target.read_bytes() == NEW


def test_equal_content_is_not_written(target: Path) -> None:
    file = opened(target, REFUSE)
    before = last_change(target)
    assert not file.swap(OLD)
    assert last_change(target) == before


def test_new_file_is_not_world_readable(tmp_path: Path) -> None:
    file = opened(tmp_path / "haproxy.cfg")
    assert file.read() is None
    assert file.swap(NEW)
    assert stat.S_IMODE((tmp_path / "haproxy.cfg").stat().st_mode) == 0o640


@pytest.mark.parametrize("mode", [0o600, 0o644, 0o664])
def test_swap_keeps_the_mode(target: Path, mode: int) -> None:
    target.chmod(mode)
    opened(target).swap(NEW)
    assert stat.S_IMODE(target.stat().st_mode) == mode


@pytest.mark.needs("root")
def test_swap_keeps_the_owner(target: Path) -> None:
    os.chown(target, 12, 34)
    opened(target).swap(NEW)
    assert (target.stat().st_uid, target.stat().st_gid) == (12, 34)


def test_swap_follows_a_symbolic_link_and_keeps_it(target: Path, tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    link = tmp_path / "elsewhere" / "link.cfg"
    link.symlink_to(target)
    opened(link).swap(NEW)
    assert link.is_symlink()
    assert target.read_bytes() == NEW


def test_rejected_candidate_leaves_the_old_file_and_no_temporary_file(target: Path) -> None:
    file = opened(target, REFUSE)
    before = last_change(target)
    with pytest.raises(RejectedError, match="no good"):
        file.swap(NEW)
    assert last_change(target) == before
    assert candidates(target) == []


def test_validate_touches_nothing(target: Path) -> None:
    file = opened(target)
    before = last_change(target)
    file.validate(NEW)
    assert last_change(target) == before
    assert candidates(target) == []


def test_candidate_modified_after_validation_is_not_used(target: Path) -> None:
    meddler = Validator(("sh", "-c", 'echo more >> "$0"', "{file}"))
    with pytest.raises(SwapError, match="another process is changing it"):
        opened(target, meddler).swap(NEW)
    assert target.read_bytes() == OLD
    assert candidates(target) == []


def test_content_at_the_size_limit_is_swapped_and_one_byte_more_is_rejected(target: Path) -> None:
    file = opened(target)
    file.swap(b"x" * MAX_CONFIG_BYTES)
    with pytest.raises(RejectedError, match=f"exceeds the limit of {MAX_CONFIG_BYTES}"):
        file.swap(b"x" * (MAX_CONFIG_BYTES + 1))
    assert target.stat().st_size == MAX_CONFIG_BYTES


def test_present_file_above_the_limit_is_reported(target: Path) -> None:
    target.write_bytes(b"x" * (MAX_CONFIG_BYTES + 1))
    with pytest.raises(SwapError, match="larger than the limit"):
        opened(target).swap(NEW)


def test_edit_that_is_made_again_is_not_backed_up_again(target: Path) -> None:
    file = opened(target)
    backups = [file.back_up(content, "edited") for content in (OLD, NEW, NEW, NEW)]
    assert backups[1] == backups[2] == backups[3]
    assert [path.read_bytes() for path in sorted(target.parent.glob("*.edited-*"))] == [OLD, NEW]


def test_last_known_good_survives_swaps_until_it_is_replaced(target: Path) -> None:
    file = opened(target)
    assert file.read_good() is None
    file.save_good(OLD)
    file.save_good(OLD)
    file.swap(NEW)
    assert file.read_good() == OLD
    file.save_good(NEW)
    assert file.read_good() == NEW
    assert candidates(target) == []


@pytest.mark.parametrize(
    ("call", "number", "words"),
    [
        ("fsync", errno.ENOSPC, "No space left on device"),
        ("fchmod", errno.EPERM, "Operation not permitted"),
        ("replace", errno.EBUSY, "Device or resource busy"),
        ("replace", errno.EXDEV, "Invalid cross-device link"),
    ],
)
def test_failing_system_call_leaves_the_old_file_and_is_named(
    target: Path, monkeypatch: pytest.MonkeyPatch, call: str, number: int, words: str
) -> None:
    file = opened(target)
    monkeypatch.setattr(os, call, failing(number))
    with pytest.raises(SwapError, match=words):
        file.swap(NEW)
    assert target.read_bytes() == OLD
    assert candidates(target) == []


def test_candidate_that_cannot_be_created_is_reported(target: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = opened(target)
    real_open = os.open

    def open_existing(path: str, flags: int, *more: int, **named: int) -> int:
        return failing(errno.EROFS)() if flags & os.O_CREAT else real_open(path, flags, *more, **named)

    monkeypatch.setattr(os, "open", open_existing)
    with pytest.raises(SwapError, match=r"cannot create a candidate in .*Read-only file system"):
        file.swap(NEW)
    with pytest.raises(ConfigError, match="must be writable"):
        try_rename(file.files, target)


def test_last_known_good_that_cannot_be_written_is_reported(
    target: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = opened(target)
    monkeypatch.setattr(os, "replace", failing(errno.EIO))
    with pytest.raises(SwapError, match=r"cannot write .*Input/output error"):
        file.save_good(NEW)
    assert candidates(target) == []


def test_unreadable_file_is_reported(target: Path) -> None:
    file = opened(target)
    target.unlink()
    target.mkdir()
    with pytest.raises(SwapError, match=r"cannot read .*Is a directory"):
        file.swap(NEW)


def test_open_removes_candidates_that_a_killed_writer_left(target: Path) -> None:
    (target.parent / ".lb.abc.tmp").write_bytes(b"half")
    (target.parent / GOOD_NAME).write_bytes(OLD)
    file = opened(target)
    assert candidates(target) == []
    assert file.read_good() == OLD


@pytest.mark.parametrize(
    ("prepare", "complaint"),
    [
        (lambda d: d.rmdir(), "is not a directory"),
        (lambda d: (d / "haproxy.cfg").mkdir(), "not a regular file"),
        (lambda d: os.mkfifo(d / "haproxy.cfg"), "not a regular file"),
    ],
)
def test_open_rejects_an_unusable_target(
    tmp_path: Path, prepare: Callable[[Path], object], complaint: str
) -> None:
    directory = tmp_path / "etc"
    directory.mkdir()
    prepare(directory)
    with pytest.raises(ConfigError, match=complaint):
        ConfigFile(directory / "haproxy.cfg", ACCEPT).open()


@pytest.mark.needs("local_disk")
def test_open_rejects_an_invalid_file_name(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="file name too long"):
        ConfigFile(tmp_path / ("x" * 300), ACCEPT).open()


def test_named_pipe_does_not_block(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "haproxy.cfg")
    with pytest.raises(SwapError, match="not a regular file"):
        ConfigFile(tmp_path / "haproxy.cfg", ACCEPT).read()


def test_open_rejects_a_directory_where_renaming_fails(target: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "replace", failing(errno.EACCES))
    with pytest.raises(ConfigError, match=r"cannot rename within .*Permission denied"):
        ConfigFile(target, ACCEPT).open()
    monkeypatch.undo()
    opened(target)  # the lock was released


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT, errno.EMFILE])
@pytest.mark.parametrize("call", ["fsync", "replace", "pwrite", "scandir"])
def test_open_succeeds_despite_a_temporary_error(
    target: Path, monkeypatch: pytest.MonkeyPatch, call: str, number: int
) -> None:
    monkeypatch.setattr(os, call, failing(number))
    file = ConfigFile(target, ACCEPT)
    is_needed = call in ("fsync", "replace")
    assert (os.strerror(number) in file.open()) is is_needed
    monkeypatch.undo()
    assert file.swap(NEW)
    file.close()


def test_open_rejects_a_second_writer(target: Path) -> None:
    opened_first = opened(target)
    with pytest.raises(ConfigError, match=f"process {os.getpid()} holds it"):
        ConfigFile(target, ACCEPT).open()
    opened_first.close()
    opened(target)


def test_unreadable_mount_information_is_ignored(
    target: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.state_files.directory.FDINFO", tmp_path / "missing")
    opened(target).swap(NEW)
    assert target.read_bytes() == NEW


def test_nothing_is_written_to_a_directory_replaced_by_a_symbolic_link(target: Path, tmp_path: Path) -> None:
    directory = tmp_path / "etc"
    directory.mkdir()
    file = opened(directory / "haproxy.cfg")
    file.swap(OLD)
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    directory.rename(tmp_path / "moved")
    directory.symlink_to(elsewhere)
    for write in (file.swap, file.save_good, partial(file.back_up, kind="bak")):
        with pytest.raises(SwapError, match="was replaced by a symbolic link: nothing is written"):
            write(NEW)
    with pytest.raises(SwapError, match="was replaced by a symbolic link"):
        file.read()
    assert list(elsewhere.iterdir()) == []
    assert (tmp_path / "moved" / "haproxy.cfg").read_bytes() == OLD


def test_recreated_directory_is_locked_again(tmp_path: Path) -> None:
    directory = tmp_path / "etc"
    directory.mkdir()
    file = opened(directory / "haproxy.cfg")
    shutil.rmtree(directory)
    with pytest.raises(SwapError, match="No such file or directory"):
        file.swap(NEW)
    directory.mkdir()
    file.swap(NEW)
    assert (directory / "haproxy.cfg").read_bytes() == NEW
    with pytest.raises(ConfigError, match="holds it"):
        ConfigFile(directory / "haproxy.cfg", ACCEPT).open()


def test_planted_symbolic_link_is_never_followed(target: Path, tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_bytes(b"precious\n")
    file = opened(target)
    (tmp_path / GOOD_NAME).symlink_to(victim)
    file.write_sibling(GOOD_NAME, NEW)
    assert victim.read_bytes() == b"precious\n"
    assert not (tmp_path / GOOD_NAME).is_symlink()


OPEN_ONLY = """
import sys
from pathlib import Path
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from gossip.errors import ConfigError
try:
    ConfigFile(Path(sys.argv[1]), Validator(("true", "{file}"))).open()
except ConfigError as error:
    sys.exit(str(error))
"""


def in_mount_namespace(prepare: str, target: Path) -> subprocess.CompletedProcess[str]:
    script = f'{prepare}; exec "{sys.executable}" -c "$OPEN_ONLY" "$TARGET"'
    return subprocess.run(
        ["unshare", "-m", "sh", "-e", "-c", script],
        env={**os.environ, "OPEN_ONLY": OPEN_ONLY, "TARGET": str(target)},
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize("name", ["haproxy.cfg", "ha proxy.cfg"])
@pytest.mark.system
@pytest.mark.needs("netns")
def test_open_rejects_a_target_that_is_a_bind_mount(tmp_path: Path, name: str) -> None:
    target = tmp_path / name
    target.write_bytes(OLD)
    done = in_mount_namespace('mount --bind "$TARGET" "$TARGET"', target)
    assert done.returncode == 1
    assert "is a mount point" in done.stderr
    assert f"mount the directory {tmp_path} instead" in done.stderr


@pytest.mark.system
@pytest.mark.needs("netns")
def test_open_rejects_a_target_mounted_from_another_file_system(target: Path) -> None:
    other = 'mkdir "$TARGET.d"; mount -t tmpfs none "$TARGET.d"; touch "$TARGET.d/f"'
    done = in_mount_namespace(f'{other}; mount --bind "$TARGET.d/f" "$TARGET"', target)
    assert done.returncode == 1
    assert "is a mount point" in done.stderr


@pytest.mark.system
@pytest.mark.needs("netns")
def test_plain_file_on_an_overlay_is_not_a_mount_point(tmp_path: Path) -> None:
    root = tmp_path / "root"
    root.mkdir()
    # If the layers are on different file systems, a file's device differs from its directory's.
    prepare = f"""cd "{tmp_path}"; mkdir image changes; mount -t tmpfs none image; mount -t tmpfs none changes
        mkdir -p image/haproxy changes/up changes/work; touch image/haproxy/haproxy.cfg
        mount -t overlay none -o lowerdir=image,upperdir=changes/up,workdir=changes/work root ||
            {{ echo no overlay; exit 0; }}
        cd -"""
    done = in_mount_namespace(prepare, root / "haproxy" / "haproxy.cfg")
    if "no overlay" in done.stdout:
        pytest.skip("NO OVERLAY CAN BE MOUNTED HERE")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.system
@pytest.mark.needs("netns")
def test_open_rejects_a_read_only_directory(tmp_path: Path) -> None:
    directory = tmp_path / "etc"
    directory.mkdir()
    prepare = 'D="${TARGET%/*}"; mount --bind "$D" "$D"; mount -o remount,ro,bind "$D"'
    done = in_mount_namespace(prepare, directory / "haproxy.cfg")
    assert done.returncode == 1
    assert "Read-only file system" in done.stderr


@pytest.mark.system
@pytest.mark.needs("netns")
def test_open_accepts_a_bind_mounted_directory(tmp_path: Path) -> None:
    directory = tmp_path / "etc"
    directory.mkdir()
    done = in_mount_namespace(
        'D="${TARGET%/*}"; mount -t tmpfs none "$D"; touch "$TARGET"', directory / "haproxy.cfg"
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_reader_that_has_begun_gets_the_whole_old_file(target: Path) -> None:
    with target.open("rb", buffering=0) as reader:
        start = reader.read(1)
        opened(target).swap(NEW)
        assert start + reader.read() == OLD


SWAP_ONCE = """
import sys
from pathlib import Path
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
file = ConfigFile(Path(sys.argv[1]), Validator(("true", "{file}")))
file.open()
file.save_good(file.read())
file.swap(b"new\\n")
"""

# The calls that write, in the order of `SWAP_ONCE`: the probe, the last known good, then the swap itself.
KILLS = [
    ("rename,renameat,renameat2", 1, OLD),
    ("rename,renameat,renameat2", 2, OLD),
    ("rename,renameat,renameat2", 3, OLD),
    ("fsync", 1, OLD),
    ("fsync", 2, OLD),
    ("fsync", 4, OLD),
    ("fsync", 5, NEW),
    ("fchmod", 1, OLD),
    ("fchmod", 3, OLD),
    ("unlink,unlinkat", 1, OLD),
]


@pytest.mark.system
@pytest.mark.needs("strace")
@pytest.mark.parametrize(("call", "nth", "left"), KILLS)
def test_writer_killed_before_a_system_call_leaves_the_whole_old_or_new_file(
    target: Path, call: str, nth: int, left: bytes
) -> None:
    traced = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", f"inject={call}:signal=KILL:when={nth}"]
    done = subprocess.run(
        [*traced, sys.executable, "-B", "-c", SWAP_ONCE, str(target)],
        cwd=ROOT,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == -9, done.stderr
    assert target.read_bytes() == left
    file = opened(target)
    assert candidates(target) == []
    file.swap(b"next\n")
    assert target.read_bytes() == b"next\n"


@pytest.mark.parametrize("name", ["old/next.cfg", "new/haproxy.cfg"])
def test_the_lock_follows_a_symbolic_link_to_its_new_target(tmp_path: Path, name: str) -> None:
    for folder in ("old", "new"):
        (tmp_path / folder).mkdir()
    (tmp_path / name).write_bytes(b"next")
    (tmp_path / "link").symlink_to(name)
    with closing(ConfigFile(tmp_path / "old/haproxy.cfg", Validator())) as file:
        file.open()
        file.follow_link(tmp_path / "link")
        assert file.read() == b"next"
        with pytest.raises(ConfigError, match="gossip-lb"):
            ConfigFile(tmp_path / name, Validator()).open()


def test_edit_right_after_the_swap_is_reported(target: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replace = os.replace

    def replace_and_edit(*paths: str, **directories: int | None) -> None:
        replace(*paths, **directories)
        target.write_bytes(b"edited\n")

    monkeypatch.setattr(os, "replace", replace_and_edit)
    with pytest.raises(SwapError, match="right after the update"):
        ConfigFile(target, ACCEPT).swap(NEW)


def test_edit_just_before_the_exchange_is_put_back_and_reported(target: Path, monkeypatch) -> None:
    renameat2 = directories._renameat2

    def edit_and_rename(*arguments):
        target.write_bytes(b"edited\n")
        return renameat2(*arguments)

    monkeypatch.setattr(directories, "_renameat2", edit_and_rename)
    with closing(opened(target)) as file, pytest.raises(SwapError, match="during the update"):
        file.swap(NEW, may_replace=[OLD])
    assert target.read_bytes() == b"edited\n"


def test_directory_that_is_replaced_during_the_validation_keeps_its_file(tmp_path: Path) -> None:
    directory, moved = tmp_path / "etc", tmp_path / "moved"
    directory.mkdir()
    (directory / "haproxy.cfg").write_bytes(OLD)
    validator = Validator(("sh", "-c", f"mv {directory} {moved} && ln -s {moved} {directory}", "{file}"))
    with (
        closing(opened(directory / "haproxy.cfg", validator)) as file,
        pytest.raises(SwapError, match="symbolic link"),
    ):
        file.swap(NEW)
    assert (moved / "haproxy.cfg").read_bytes() == OLD


def test_script_is_written_only_if_it_is_needed_and_differs(target: Path) -> None:
    file, script = ConfigFile(target, ACCEPT), target.with_name(COPY_NAME)
    file.write_script_of(OLD)
    assert not script.exists()
    file.write_script_of(f"lua-load {script}".encode())
    written = last_change(script)
    file.write_script_of(f"lua-load {script}".encode())
    assert last_change(script) == written
