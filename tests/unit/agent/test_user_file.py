"""A file that is written in place has its old or its new content, whichever call fails."""

import errno
import os
import stat
import struct
from contextlib import suppress
from itertools import count

import pytest

from gossip.agent.state.user_file import ACCESS_LIST, update_file
from gossip.system.atomic_file import write_in_place
from tests.support.file_errors import failing


@pytest.mark.parametrize("failing_call", range(5))
@pytest.mark.parametrize(("old", "new"), [(b"short", b"much-longer"), (b"much-longer", b"short")])
def test_content_is_whole_before_each_call_and_after_a_failure(tmp_path, monkeypatch, old, new, failing_call):
    path, calls, expected = tmp_path / "file", count(), old
    path.write_bytes(old)

    def watched(call):
        def run(*arguments):
            assert path.read_bytes().rstrip() in (old, new)
            if next(calls) == failing_call:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return call(*arguments)

        return run

    for name in ("pwrite", "fsync"):
        monkeypatch.setattr(os, name, watched(getattr(os, name)))
    with suppress(OSError):
        write_in_place(path, new)
        expected = new
    assert path.read_bytes() == expected


def test_link_to_a_pipe_is_not_replaced(tmp_path):
    pipe, link = tmp_path / "pipe", tmp_path / "link"
    os.mkfifo(pipe)
    link.symlink_to(pipe)
    with pytest.raises(OSError, match="not a regular file"):
        update_file(link, b"{}")
    assert link.is_fifo()


def test_disk_that_fills_during_a_write_never_holds_a_part_of_the_new_content(tmp_path, monkeypatch):
    path, pwrite, capacity = tmp_path / "file", os.pwrite, 8
    path.write_bytes(b"short")

    def write_what_fits(fd, data, offset):
        assert path.read_bytes().rstrip() == b"short"
        if offset >= capacity:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return pwrite(fd, data[: capacity - offset], offset)

    monkeypatch.setattr(os, "pwrite", write_what_fits)
    with pytest.raises(OSError, match="No space left"):
        write_in_place(path, b"much-longer")
    assert path.read_bytes() == b"short"


def test_failing_disk_is_no_reason_to_write_in_place(tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_bytes(b"old")

    monkeypatch.setattr(os, "replace", failing(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        update_file(path, b"new")
    assert path.read_bytes() == b"old"


def test_shorter_content_is_written_in_place_on_a_full_disk(tmp_path, monkeypatch):
    path, pwrite = tmp_path / "file", os.pwrite
    path.write_bytes(b"much-longer")

    def overwrite_only(fd, data, offset):
        if offset + len(data) > len(b"much-longer"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return pwrite(fd, data, offset)

    monkeypatch.setattr(os, "pwrite", overwrite_only)
    write_in_place(path, b"short")
    assert path.read_bytes() == b"short"


@pytest.mark.parametrize("write", [update_file, write_in_place])
def test_error_that_only_fsync_reports_leaves_the_old_content(tmp_path, monkeypatch, write):
    path = tmp_path / "file"
    path.write_bytes(b"old")

    monkeypatch.setattr(os, "fsync", failing(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        write(path, b"new")
    assert path.read_bytes() == b"old"


def test_own_file_keeps_its_mode_without_chown_which_a_system_call_filter_may_forbid(tmp_path, monkeypatch):
    path = tmp_path / "file"
    monkeypatch.setattr(os, "fchown", lambda *_arguments: pytest.fail("chown was called"))
    for new_mode in (0o640, 0o666):
        update_file(path, b"new", new_mode=new_mode)
        assert stat.S_IMODE(path.stat().st_mode) == 0o640


def test_file_is_created_and_replaced_on_a_file_system_without_modes(tmp_path, monkeypatch):
    path = tmp_path / "file"

    monkeypatch.setattr(os, "fchmod", failing(errno.EPERM))
    for content in (b"old", b"new"):
        update_file(path, content)
        assert path.read_bytes() == content


def give_acl(path, attribute=ACCESS_LIST):
    """Let only the owner and one other user read `path`, as ``setfacl -m u:61001:r`` does for mode 0600."""
    entries = (1, 6, -1), (2, 4, 61001), (4, 0, -1), (16, 4, -1), (32, 0, -1)
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr(path, attribute, acl)
    except OSError:
        pytest.skip("the file system has no ACLs")
    return acl


@pytest.mark.parametrize("can_copy", [True, False])
def test_file_keeps_its_acl_so_that_its_group_gains_no_access(tmp_path, monkeypatch, can_copy):
    path = tmp_path / "keyring"
    path.write_bytes(b"old")
    acl = give_acl(path)
    if not can_copy:
        monkeypatch.setattr(os, "setxattr", failing(errno.EPERM))
    update_file(path, b"new", max_mode=0o770)
    assert (path.read_bytes(), os.getxattr(path, ACCESS_LIST)) == (b"new", acl)


def test_replaced_file_does_not_inherit_the_default_acl_of_its_directory(tmp_path):
    path = tmp_path / "keyring"
    update_file(path, b"old", new_mode=0o640)
    give_acl(tmp_path, "system.posix_acl_default")
    update_file(path, b"new")
    assert ACCESS_LIST not in os.listxattr(path)
