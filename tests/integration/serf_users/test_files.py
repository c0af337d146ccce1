"""The keyring, tags file and snapshot work as under Serf, however they reach the agent."""

import json
import os
import stat
import sys

import pytest

from gossip.agent.state.snapshot import MIN_REPLACED_BYTES
from gossip.ipc.client import Client
from gossip.ipc.protocol import Command
from tests.integration.agent.keys_harness import NEW, OLD
from tests.integration.serf_users.layouts import (
    LAYOUTS,
    NEEDS_MOUNTS,
    WITHOUT_CAPABILITIES,
    arrange,
    with_mounts,
)
from tests.integration.serf_users.programs import with_both
from tests.support import forked
from tests.support.abilities import NOBODY
from tests.support.agents import OURS
from tests.support.waiting import eventually


def rotate(agent):
    with Client(agent.rpc) as client:
        for command, key in ((Command.INSTALL_KEY, NEW), (Command.USE_KEY, NEW), (Command.REMOVE_KEY, OLD)):
            assert not client.change_key(command, key).messages


def set_tags(agent, **tags):
    with Client(agent.rpc) as client:
        client.change_tags(tags)


@with_both
@pytest.mark.parametrize("layout", LAYOUTS)
def test_rotation_reaches_the_stored_keyring(cluster, tmp_path, program, layout):
    file = arrange(layout, tmp_path, json.dumps([OLD]))
    rotate(cluster.start((*file.prefix, *program), "a", f"-keyring-file={file.given}"))
    assert file.stored.read_text() == f'[\n  "{NEW}"\n]'
    assert list(file.stored.parent.iterdir()) == [file.stored]


@with_both
@pytest.mark.parametrize("layout", LAYOUTS)
def test_longer_and_shorter_tags_reach_the_stored_file(cluster, tmp_path, program, layout):
    file = arrange(layout, tmp_path, '{"role": "web"}')
    agent = cluster.start((*file.prefix, *program), "a", f"-tags-file={file.given}")
    for role in ("a much longer role", "db"):
        set_tags(agent, role=role)
        assert file.stored.read_text() == f'{{\n  "role": "{role}"\n}}'


@with_both
def test_link_to_a_missing_tags_file_creates_its_target(cluster, tmp_path, program):
    file = arrange("link", tmp_path, "")
    file.stored.unlink()
    set_tags(cluster.start(program, "a", f"-tags-file={file.given}"), role="db")
    assert json.loads(file.stored.read_text()) == {"role": "db"}
    assert stat.S_IMODE(file.stored.stat().st_mode) == 0o600


@with_both
@pytest.mark.needs("root")
def test_files_keep_their_owner_group_and_mode(cluster, tmp_path, program):
    keyring, tags = tmp_path / "keyring", tmp_path / "tags"
    for path, content, mode in ((keyring, [OLD], 0o640), (tags, {}, 0o664)):
        path.write_text(json.dumps(content))
        path.chmod(mode)
        os.chown(path, NOBODY, NOBODY)
    agent = cluster.start(program, "a", f"-keyring-file={keyring}", f"-tags-file={tags}")
    rotate(agent)
    set_tags(agent, role="db")
    assert [permissions(keyring), permissions(tags)] == [(NOBODY, NOBODY, 0o640), (NOBODY, NOBODY, 0o664)]


def permissions(path):
    status = path.stat()
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)


@pytest.mark.needs("root", "setpriv")
def test_file_of_another_user_is_replaced_without_giving_access_to_a_new_group(cluster, tmp_path):
    tags = tmp_path / "tags"
    tags.write_text("{}")
    tags.chmod(0o664)
    os.chown(tags, NOBODY, NOBODY)
    set_tags(cluster.start((*WITHOUT_CAPABILITIES, *OURS), "a", f"-tags-file={tags}"), role="db")
    assert json.loads(tags.read_text()) == {"role": "db"}
    assert permissions(tags) == (0, 0, 0o644)


def test_linked_keyring_is_replaced_atomically_and_hidden_from_other_users(cluster, tmp_path):
    file = arrange("link", tmp_path, json.dumps([OLD]))
    file.stored.chmod(0o644)
    agent = cluster.start(OURS, "a", f"-keyring-file={file.given}")
    with file.stored.open() as opened_before:
        rotate(agent)
        assert json.load(opened_before) == [OLD]
    assert stat.S_IMODE(file.stored.stat().st_mode) == 0o640


@with_both
@pytest.mark.system
@pytest.mark.parametrize("layout", LAYOUTS)
def test_crashed_agent_rejoins_from_the_stored_snapshot(cluster, tmp_path, program, layout):
    file = arrange(layout, tmp_path, "")
    seed = cluster.start(program, "seed")
    command, flag = (*file.prefix, *program), f"-snapshot={file.given}"
    agent = cluster.start(command, "a", flag, f"-join={seed.host}")
    # Serf flushes its snapshot only when it appends a line.
    eventually(lambda: seed.run("event", "flush") and "alive: seed" in file.stored.read_text())
    for crashed in (agent, seed):
        crashed.process.kill()
        crashed.wait(60)
    seed = cluster.start(program, "seed", host=seed.host)
    cluster.start(command, "a", flag, host=agent.host)
    eventually(lambda: seed.statuses().get("a") == "alive", what="the agent to rejoin")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_large_snapshot_is_compacted_and_then_continued(cluster, tmp_path, layout):
    """Serf cannot compact a snapshot in most of these layouts, so there is nothing to compare."""
    file = arrange(layout, tmp_path, "clock: 1\n" * (MIN_REPLACED_BYTES // 8))
    agent = cluster.start((*file.prefix, *OURS), "a", f"-snapshot={file.given}")
    eventually(lambda: file.stored.stat().st_size < 1000, what="the compaction")
    cluster.start(OURS, "b", f"-join={agent.host}")
    eventually(lambda: "alive: b" in file.stored.read_text(), what="the new member's record")
    assert "cannot write the snapshot" not in agent.log.read_text()


@pytest.mark.parametrize("is_mounted", [pytest.param(each, marks=NEEDS_MOUNTS) for each in (False, True)])
def test_full_disk_leaves_the_old_tags(tmp_path, is_mounted):
    """The old file fills the disk's only page, and the new file needs two."""
    disk, mount_point, old = tmp_path / "disk", tmp_path / "mount-point", '{"role": "web"}'
    disk.mkdir()
    mount_point.touch()
    prefix = with_mounts(
        f"mount -t tmpfs -o nr_blocks=1 small {disk}; printf '{old}' >{disk}/tags; "
        f"mount --bind {disk}/tags {mount_point}"
    )
    path = mount_point if is_mounted else disk / "tags"
    write = (
        "import mmap, pathlib, sys; from gossip.agent.state.tags_file import write_tags_file as write\n"
        "path = pathlib.Path(sys.argv[1])\n"
        "try: write(path, {'role': 'x' * mmap.PAGESIZE})\n"
        "except OSError as error: print(error.strerror, path.read_text(), end='')"
    )
    done = forked.run([*prefix, sys.executable, "-c", write, str(path)], 60)
    assert done.stdout == f"No space left on device {old}", done.stderr
