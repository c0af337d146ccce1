"""After a swap, the same users can read and write the configuration file as before."""

import errno
import os
import stat
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.permissions import ACCESS_LIST, copy_permissions, hide_from_others
from lb.haproxy.process.validate import Validator
from tests.support.file_errors import failing

ACCEPT = Validator(("true", "{file}"))
OLD, NEW = b"old\n", b"new\n"
NOBODY, TOOL, GAMES = 65534, 1234, 60
NAMED_USER = [(1, 6, -1), (2, 6, TOOL), (4, 4, -1), (16, 6, -1), (32, 0, -1)]

SECRET = b"userlist stats\n    user admin insecure-password 'open-sesame'\n"

is_root = pytest.mark.needs("root")


@pytest.fixture
def target(tmp_path: Path) -> Path:
    path = tmp_path / "haproxy.cfg"
    path.write_bytes(OLD)
    path.chmod(0o640)
    return path


@pytest.fixture
def public() -> Iterator[Path]:
    """A directory that other users can enter, wherever the checkout and pytest's own directory are."""
    with TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def access_list(rows: list[tuple[int, int, int]]) -> bytes:
    """Return an ACL as setfacl stores it. Each entry has a tag, permission bits, and a user or group ID."""
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *row) for row in rows)


def set_attribute(path: Path, name: str, value: bytes) -> None:
    try:
        os.setxattr(path, name, value)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EPERM):
            raise
        pytest.skip(f"NO ATTRIBUTE {name} HERE: {error.strerror}")


def swap(target: Path) -> None:
    file = ConfigFile(target, ACCEPT)
    file.open()
    file.swap(NEW)
    file.close()
    assert target.read_bytes() == NEW


def can(do: Callable[[], object], *, user: int, group: int = NOBODY) -> bool:
    """Run an action as another user, and return whether it succeeded."""
    child = os.fork()  # that user may not be permitted to start Python
    if child == 0:
        try:
            os.chdir("/")  # the validation command runs in the current directory
            os.setgroups([])
            os.setgid(group)
            os.setuid(user)
            do()
        except BaseException:
            os._exit(1)
        os._exit(0)
    return os.waitpid(child, 0)[1] == 0


def test_swap_keeps_acl_and_extended_attributes(target: Path) -> None:
    set_attribute(target, ACCESS_LIST, access_list(NAMED_USER))
    set_attribute(target, "user.origin", b"ansible")
    swap(target)
    assert os.getxattr(target, ACCESS_LIST) == access_list(NAMED_USER)
    assert os.getxattr(target, "user.origin") == b"ansible"


@pytest.mark.parametrize("code", [errno.EPERM, errno.ENOSPC])
def test_forbidden_attribute_is_reported_and_another_error_is_raised(target: Path, monkeypatch, code) -> None:
    def fail(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    set_attribute(target, "user.origin", b"ansible")
    monkeypatch.setattr(os, "setxattr", fail)
    with target.open() as old, target.with_name("new").open("w") as new:
        if code == errno.EPERM:
            assert copy_permissions(old.fileno(), new.fileno()) == ("user.origin",)
            assert not hide_from_others(old.fileno(), reader=os.geteuid() + 1)
        else:
            with pytest.raises(OSError, match="No space left"):
                copy_permissions(old.fileno(), new.fileno())


@is_root
def test_swap_keeps_capabilities_of_another_owners_file(target: Path) -> None:
    os.chown(target, TOOL, GAMES)  # chown clears the capabilities
    capability = struct.pack("<IIIII", 0x02000001, 1 << 10, 0, 0, 0)
    set_attribute(target, "security.capability", capability)
    swap(target)
    assert os.getxattr(target, "security.capability") == capability
    assert (target.stat().st_uid, target.stat().st_gid) == (TOOL, GAMES)


def test_default_acl_of_the_directory_does_not_widen_access(target: Path) -> None:
    set_attribute(target.parent, "system.posix_acl_default", access_list(NAMED_USER))
    swap(target)
    assert ACCESS_LIST not in os.listxattr(target)
    assert stat.S_IMODE(target.stat().st_mode) == 0o640


@is_root
@pytest.mark.parametrize("listed", [False, True])
def test_old_owner_and_group_keep_access_if_chown_is_not_permitted(public: Path, listed: bool) -> None:
    ours = public / "haproxy"
    ours.mkdir()
    target = ours / "haproxy.cfg"
    target.write_bytes(OLD)
    target.chmod(0o640)
    if listed:
        set_attribute(target, ACCESS_LIST, access_list(NAMED_USER))
    else:
        set_attribute(target, "user.acl", b"probe")
    os.chown(target, TOOL + 1, GAMES)
    os.chown(ours, NOBODY, NOBODY)
    target.chmod(target.stat().st_mode | 0o004)  # this user must be able to read it
    assert can(lambda: swap(target), user=NOBODY)
    assert target.stat().st_uid == NOBODY
    target.chmod(target.stat().st_mode & ~0o004)
    assert can(target.read_bytes, user=TOOL + 1)
    assert can(target.read_bytes, user=TOOL + 2, group=GAMES)
    assert can(target.read_bytes, user=TOOL) == listed
    assert not can(target.read_bytes, user=TOOL + 2)


def readable_by_all(directory: Path) -> set[str]:
    return {path.name for path in directory.iterdir() if path.stat().st_mode & stat.S_IROTH}


def generated(target: Path, haproxy_user: Callable[[], int | None] = os.geteuid) -> ConfigFile:
    target.chmod(0o644)
    file = ConfigFile(target, ACCEPT)
    file.passwords.use_haproxy_user(haproxy_user)
    return file


def test_generated_file_keeps_its_mode_until_it_has_a_password(target: Path) -> None:
    file = generated(target)
    file.swap(NEW)
    assert stat.S_IMODE(target.stat().st_mode) == 0o644
    file.swap(SECRET)
    assert stat.S_IMODE(target.stat().st_mode) == 0o640


def test_user_managed_file_keeps_its_mode_but_its_copies_hide_a_password(target: Path, caplog) -> None:
    target.chmod(0o644)
    file = ConfigFile(target, ACCEPT)
    file.swap(SECRET)
    file.passwords.hide_in_target()
    file.save_good(SECRET)
    file.back_up(SECRET, "edited")
    assert readable_by_all(target.parent) == {target.name}
    assert caplog.messages == []


def test_file_stays_readable_with_one_warning_while_haproxys_user_is_unknown(target: Path, caplog) -> None:
    file = generated(target, lambda: None)
    file.swap(SECRET)
    for _ in range(2):
        file.passwords.hide_in_target()
        assert caplog.messages == ["other users can read a password in haproxy.cfg"]
    assert readable_by_all(target.parent) == {target.name}


@pytest.mark.parametrize(
    ("content", "mode", "user"),
    [(OLD, 0o644, None), (SECRET, 0o640, None), (SECRET, 0o644, os.geteuid()), (None, 0o644, None)],
    ids=["no password", "already hidden", "hidden now", "no file"],
)
def test_no_warning_if_others_can_read_no_password(target: Path, caplog, content, mode, user) -> None:
    file = generated(target, lambda: user)
    target.chmod(mode)
    if content is None:
        target.unlink()
    else:
        target.write_bytes(content)
    file.passwords.hide_in_target()
    assert caplog.messages == []
    assert ACCESS_LIST not in (os.listxattr(target) if content else ())


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (None, [(1, 6, -1), (2, 4, TOOL), (4, 4, -1), (16, 4, -1), (32, 0, -1)]),
        (
            [(1, 7, -1), (2, 3, TOOL), (4, 5, -1), (16, 6, -1), (32, 4, -1)],
            [(1, 7, -1), (2, 6, TOOL), (4, 4, -1), (16, 6, -1), (32, 0, -1)],
        ),
    ],
)
def test_hiding_a_file_only_adds_reading_by_haproxys_user(target: Path, before, after) -> None:
    set_attribute(target, ACCESS_LIST, access_list(before or [(1, 6, -1), (4, 4, -1), (32, 4, -1)]))
    with target.open() as file:
        assert hide_from_others(file.fileno(), reader=TOOL)
    assert os.getxattr(target, ACCESS_LIST) == access_list(after)


@is_root
@pytest.mark.parametrize(
    ("owner", "group", "lost", "after"),
    [
        (TOOL, 0, "owner", [(1, 6, -1), (2, 6, TOOL), (4, 4, -1), (8, 2, GAMES), (16, 6, -1), (32, 0, -1)]),
        (0, GAMES, "group", [(1, 6, -1), (4, 0, -1), (8, 6, GAMES), (16, 6, -1), (32, 0, -1)]),
    ],
)
def test_lost_owner_or_group_is_logged_and_keeps_exactly_its_access(
    target: Path, monkeypatch, caplog, owner, group, lost, after
) -> None:
    before = [(1, 6, -1), (4, 4, -1), (8, 2, GAMES), (16, 6, -1), (32, 0, -1)]
    set_attribute(target, ACCESS_LIST, access_list(before))
    os.chown(target, owner, group)
    monkeypatch.setattr(os, "fchown", failing(errno.EPERM))
    swap(target)
    assert os.getxattr(target, ACCESS_LIST) == access_list(after)
    assert [record.lost for record in caplog.records] == [lost]


@is_root
def test_haproxy_that_runs_as_another_user_still_reads_a_file_with_a_password(public: Path) -> None:
    target = public / "haproxy.cfg"
    target.write_bytes(OLD)
    set_attribute(target, "user.acl", b"probe")
    file = generated(target, lambda: TOOL)
    for content in (SECRET, SECRET + NEW):
        file.swap(content)
        assert can(target.read_bytes, user=TOOL)
        assert not can(target.read_bytes, user=TOOL + 1)


@pytest.mark.parametrize(("key", "mode"), [(b"gossip-lb", 0o644), (b"gossip-lb2", 0o640)])
def test_only_the_operators_own_cookie_key_is_a_secret(target: Path, key: bytes, mode: int) -> None:
    target.chmod(0o644)
    file = ConfigFile(target, Validator(("true", "{file}")))
    file.passwords.use_haproxy_user(os.geteuid)
    file.swap(b"backend web\n    dynamic-cookie-key %s\n" % key)
    assert target.stat().st_mode & 0o777 == mode
