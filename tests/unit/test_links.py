"""No file is read or written through another user's symbolic link, and every other link works."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.state.holds_file import save_tags
from gossip.agent.state.key_file import read_key_file, write_key_file, write_single_key
from gossip.agent.state.snapshot import open_snapshot
from gossip.agent.state.tags_file import read_tags_file, write_tags_file
from gossip.drain.releases import RELEASE
from gossip.errors import ConfigError
from gossip.recording.recording import write_recording
from gossip.system import links
from gossip.system.atomic_file import write_in_place
from gossip.system.links import MAX_LINKS, open_file, real_path
from gossip.wire.keyring import Keyring
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.history import History
from lb.haproxy.process.validate import Validator
from lb.settings.loader import load_lb_config
from tests.support.abilities import NOBODY

KEY = bytes(16)
USES = {
    "read tags": read_tags_file,
    "write tags": lambda path: write_tags_file(path, {"zone": "eu"}),
    "read keyring": read_key_file,
    "write keyring": lambda path: write_key_file(path, Keyring([KEY])),
    "write key": lambda path: write_single_key(path, KEY),
    "snapshot": lambda path: open_snapshot(path, "a", rejoin=False),
    "server states": lambda path: write_in_place(path, b"1\n"),
    "haproxy.cfg at the start": lambda path: load_lb_config({"config_path": str(path)}, None, {}),
    "haproxy.cfg later": lambda path: ConfigFile(path.with_name("other"), Validator()).follow_link(path),
}
USES_OF_A_DIRECTORY = {
    "holds": lambda path: save_tags(path, {f"{RELEASE}web": "v1"}),
    "recording": lambda path: write_recording(path, b"new"),
    "history": lambda path: History(path.parent).record(b"new", "start", again=False),
}
needs_root = pytest.mark.needs("root")


def link(path, target, owner):
    path.symlink_to(target)
    os.lchown(path, owner, owner)
    return path


@pytest.fixture
def precious(tmp_path):
    """A file of root, alone in a directory of root."""
    (tmp_path / "etc").mkdir(0o700)
    (tmp_path / "etc/file").write_text("{}")
    return tmp_path / "etc/file"


def assert_refused(use, path, precious):
    with pytest.raises((ConfigError, PermissionError), match=r"belongs to another user .* chown -h 0 "):
        use(path)
    assert {each: each.read_text() for each in precious.parent.iterdir()} == {precious: "{}"}


@needs_root
@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("is_behind_own_link", [False, True])
def test_another_users_link_to_a_file_is_refused(tmp_path, precious, use, is_behind_own_link):
    path = link(tmp_path / "theirs", precious, NOBODY)
    assert_refused(USES[use], link(tmp_path / "ours", path, 0) if is_behind_own_link else path, precious)


@needs_root
@pytest.mark.parametrize("use", USES | USES_OF_A_DIRECTORY)
def test_another_users_link_to_a_directory_is_refused(tmp_path, precious, use):
    path = link(tmp_path / "theirs", precious.parent, NOBODY) / precious.name
    assert_refused((USES | USES_OF_A_DIRECTORY)[use], path, precious)


@needs_root
def test_another_users_link_creates_no_file(tmp_path, precious):
    assert_refused(USES["write tags"], link(tmp_path / "theirs", precious.with_name("new"), NOBODY), precious)


@needs_root
def test_link_that_appears_after_the_check_is_not_followed(tmp_path, precious, monkeypatch):
    (tmp_path / "app").mkdir()

    def check_and_swap(path):
        checked = real_path(path)
        if path == tmp_path / "app":
            path.rmdir()
            link(path, precious.parent, NOBODY)
        return checked

    monkeypatch.setattr(links, "real_path", check_and_swap)
    with pytest.raises(NotADirectoryError):
        open_file(tmp_path / "app/file", os.O_WRONLY)


@needs_root
def test_users_link_into_the_users_own_directory_works_also_after_root_has_created_the_file(tmp_path):
    release = tmp_path / "release"
    release.mkdir()
    os.chown(release, NOBODY, NOBODY)
    path = link(tmp_path / "tags", link(tmp_path / "current", "release", NOBODY) / "tags", NOBODY)
    for zone in ("eu", "us"):
        write_tags_file(path, {"zone": zone})
        assert read_tags_file(release / "tags") == read_tags_file(path) == {"zone": zone}


def test_keyring_in_a_kubernetes_secret_volume_is_read(tmp_path):
    (tmp_path / "..2027_01_05").mkdir()
    write_key_file(tmp_path / "..2027_01_05/keyring", Keyring([KEY]))
    (tmp_path / "..data").symlink_to("..2027_01_05")
    (tmp_path / "keyring").symlink_to("..data/keyring")
    assert read_key_file(tmp_path / "keyring").keys == (KEY,)


def test_as_many_links_are_followed_as_in_linux(tmp_path):
    (tmp_path / "0").touch()
    for number in range(MAX_LINKS + 1):
        (tmp_path / str(number + 1)).symlink_to(str(number))
    assert real_path(tmp_path / str(MAX_LINKS)) == tmp_path / "0"
    assert real_path(tmp_path / str(MAX_LINKS + 1)) == tmp_path / "1"
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(OSError, match="Too many levels"):
        open_file(tmp_path / "loop", os.O_RDONLY)


def paths(*names):
    return st.lists(st.sampled_from(["a", "b", "..", "missing", *names]), min_size=1, max_size=4).map(
        "/".join
    )


@given(paths(), paths("first"), paths("first", "second"), st.booleans())
def test_own_links_are_resolved_as_by_realpath(first, second, path, is_absolute):
    with TemporaryDirectory() as name:
        top = Path(name)
        (top / "a/b").mkdir(parents=True)
        (top / "first").symlink_to(top / first if is_absolute else first)
        (top / "a/second").symlink_to(second)
        assert str(real_path(top / path)) == os.path.realpath(top / path)
