"""The snapshot file of a running agent, on a normal disk, a full disk, and without permissions."""

import errno
import fcntl
import os
import stat
from pathlib import Path

import pytest
import trio
import trio.testing

from gossip.agent.state import snapshot as module
from gossip.agent.state import user_file
from gossip.agent.state.snapshot import MIN_REPLACED_BYTES, open_snapshot
from gossip.agent.state.snapshot_format import read_snapshot
from gossip.agent.tasks import startup_join
from gossip.errors import ConfigError, GossipError, StartError
from gossip.serf.saved_state import FIRST_START
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive
from tests.integration.agent.harness import declare_failed, eventually, join, running, statuses, where
from tests.support.waiting import TIMEOUT


@pytest.fixture(autouse=True)
def _frequent_flushes(monkeypatch):
    monkeypatch.setattr(module, "FLUSH_INTERVAL", 0.02)
    monkeypatch.setattr(module, "LAST_FLUSH_TIMEOUT", TIMEOUT)  # a busy machine's disk may be slow


@pytest.fixture
def path(tmp_path):
    return tmp_path / "agent.snap"


def settings(path: Path, **more: object) -> dict[str, object]:
    return {"snapshot_path": str(path), **more}


def logged(path: Path) -> list[str]:
    return path.read_text().splitlines()


def begins(path: Path, text: bytes = b"alive: x 10.0.0.1:7946\n") -> Path:
    path.write_bytes(text)
    return path


def announced(name: str, where: Address) -> Alive:
    return Alive(1, name, pack_address(where.host), where.port, b"", PROTOCOL_VERSIONS)


# --- a life and the next ----------------------------------------------------------------------------------


async def test_members_and_clocks_are_written_while_the_agent_runs(path):
    async with running("a", "127.1.40.1", **settings(path)) as a, running("b", "127.1.40.2") as b:
        await join(b, a)
        b.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
        await eventually(lambda: f"alive: b {where(b)}" in logged(path), "the other in the file")
        await eventually(lambda: "event-clock: 1" in logged(path), "the event's time in the file")
        assert f"alive: a {where(a)}" in logged(path)


async def test_killed_agent_rejoins_and_receives_missed_events(path):
    heard = []

    def note(effects, _now):
        heard.extend(effect.event.name for effect in effects if type(effect).__name__ == "UserEventReceived")

    async with running("b", "127.1.40.4") as b, running("c", "127.1.40.25") as c:
        await join(c, b)
        async with running("a", "127.1.40.3", **settings(path)) as a:
            port = where(a).port
            await join(a, b, c)
            a.driver.apply(lambda node, now: node.user_event("before", b"", coalesce=False, now=now))
            await eventually(lambda: b.driver.node.clocks[1] == 1, "the event at the other")
        clocks = read_snapshot(path.read_bytes(), rejoin=False).clocks
        b.driver.apply(lambda node, now: node.user_event("meanwhile", b"", coalesce=False, now=now))
        await eventually(lambda: c.driver.node.clocks[1] == b.driver.node.clocks[1], "the event at the third")
        # What is sent on is told to newcomers as well: here they must ask for it.
        await eventually(
            lambda: not b.driver.node.pending_broadcasts() + c.driver.node.pending_broadcasts(), "silence"
        )
        again = settings(path, bind=f"127.1.40.3:{port}", observers=[note])
        async with running("a", "127.1.40.3", **again) as a:
            assert a.driver.node.clocks >= clocks
            everybody = {"a": "alive", "b": "alive", "c": "alive"}
            await eventually(lambda: statuses(a) == everybody, "the cluster again")
            await eventually(lambda: "meanwhile" in heard, "the event that was missed")
    assert "before" not in heard


async def test_write_that_has_not_begun_when_the_agent_stops_is_not_lost(path):
    threads = trio.to_thread.current_default_thread_limiter()
    threads.total_tokens = 1
    async with running("a", "127.1.40.3", **settings(path)) as a:
        await eventually(lambda: f"alive: a {where(a)}" in logged(path), "the first write")
        async with threads:  # no thread can start, as on a busy machine
            a.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
            await eventually(lambda: threads.statistics().tasks_waiting, "the next write")
            a.stop()
            await trio.testing.wait_all_tasks_blocked()
    assert "event-clock: 1" in logged(path)


async def test_idle_agent_stops_without_waiting_for_the_next_write(path, monkeypatch, caplog):
    monkeypatch.setattr(module, "FLUSH_INTERVAL", 3600)
    monkeypatch.setattr(module, "CLOCK_INTERVAL", 3600)
    async with running("a", "127.1.40.3", **settings(path)) as a:
        await eventually(lambda: f"alive: a {where(a)}" in logged(path), "the first write")
    assert "snapshot incomplete" not in caplog.text


async def test_agent_stops_although_a_write_never_ends(path, monkeypatch, caplog):
    monkeypatch.setattr(module, "LAST_FLUSH_TIMEOUT", 0.05)
    threads = trio.to_thread.current_default_thread_limiter()
    threads.total_tokens = 1
    async with running("a", "127.1.40.3", **settings(path)) as a, threads:
        a.stop()
        await eventually(lambda: "snapshot incomplete: the disk is too slow" in caplog.text, "the error")


async def test_agent_that_left_does_not_rejoin_unless_configured_to(path):
    async with running("b", "127.1.40.6") as b:
        async with running("a", "127.1.40.5", **settings(path)) as a:
            await join(a, b)
            await eventually(lambda: len(statuses(a)) == 2, "two members")
            await a.leave()
        assert "leave" in logged(path)
        async with running("a", "127.1.40.5", **settings(path)) as a:
            assert a.driver.node.saved_state() == FIRST_START  # nobody is looked for
            assert set(statuses(a)) == {"a"}
        assert read_snapshot(path.read_bytes(), rejoin=False).alive[1:] == ()  # nobody whom it could ask
        async with running("a", "127.1.40.5", **settings(path, rejoin_after_leave=True)) as a:
            await eventually(lambda: len(statuses(a)) == 2, "the cluster again")


async def test_failed_members_are_contacted_too(path):
    async with running("b", "127.1.40.8") as b:
        begins(path, b"alive: a 127.1.40.7:1\nnot-alive: b\n# failed: b " + str(where(b)).encode() + b"\n")
        async with running("a", "127.1.40.7", **settings(path)) as a:
            await eventually(lambda: len(statuses(a)) == 2, "the failed one to answer")


async def test_failed_rejoin_is_logged_once(path, monkeypatch, caplog):
    monkeypatch.setattr(startup_join, "REJOIN_WARN_AFTER", 0.1)
    begins(path, b"alive: a 127.1.40.17:1\nalive: b 127.1.40.18:1\n# failed: c 127.1.40.18:2\n")
    with caplog.at_level("INFO", "gossip.agent"):
        async with running("a", "127.1.40.17", **settings(path)):
            await eventually(lambda: "cannot rejoin the cluster: still asking" in caplog.text, "a line")
    said_of = [(r.getMessage(), r.members) for r in caplog.records if "rejoin" in r.getMessage()]
    assert said_of == [
        ("rejoining the cluster of the last run", 2),
        ("cannot rejoin the cluster: still asking", 2),
    ]


async def test_first_run_logs_nothing_about_rejoining(path, monkeypatch, caplog):
    monkeypatch.setattr(startup_join, "REJOIN_WARN_AFTER", 0.0)
    with caplog.at_level("INFO", "gossip.agent"):
        async with running("a", "127.1.40.19", **settings(path)) as a:
            await eventually(lambda: path.exists() and f"alive: a {where(a)}" in logged(path), "the file")
    assert "rejoin" not in caplog.text


async def test_renamed_agent_neither_contacts_its_old_name_nor_accuses_itself(path, caplog):
    async with running("b", "127.1.40.28") as b:
        port = where(b).port
        here = Address("127.1.40.29", port)
        begins(path, f"alive: old {here}\nalive: away 127.1.40.30:{port}\n".encode())
        async with running("new", str(here.host), **settings(path, bind=str(here))) as a:
            await eventually(lambda: "not-alive: old" in logged(path), "the old name gone from the file")
            # Another member still knows the old name. Its gossip puts that name back into the file.
            b.driver.apply(lambda node, now: node.receive_packet([encode(announced("old", here))], here, now))
            await join(a, b)
            await eventually(lambda: a.driver.misdirected, "a ping of the old name")
    assert "violated the protocol" not in caplog.text
    (rejoining,) = (each for each in caplog.records if each.msg.startswith("rejoining"))
    assert rejoining.members == 1
    (told,) = (each for each in caplog.records if each.msg.startswith("another name is announced"))
    assert (told.member, told.addr) == ("old", here)


async def test_previous_members_are_contacted_only_by_the_core(path):
    """The core's rejoin rounds contact them, and no separate join command runs."""
    asked = []

    def note(effects, _now):
        asked.extend(
            e for e in effects if type(e).__name__ in ("OpenPushPull", "ContactSeed", "ResolveSeeds")
        )

    begins(path, b"alive: b 127.1.40.21:1\n")
    async with running("a", "127.1.40.20", **settings(path, observers=[note])):
        await eventually(lambda: len(asked) >= 2, "two rounds")
    assert {(type(e).__name__, e.node, e.join) for e in asked} == {("OpenPushPull", "b", True)}


async def test_records_of_failed_and_departed_members(path):
    async with running("a", "127.1.40.9", **settings(path)) as a:
        async with running("b", "127.1.40.10") as b:
            await join(b, a)
            gone = where(b)
            await eventually(lambda: "b" in statuses(a), "two members")
        declare_failed(a, "b")
        await eventually(lambda: f"# failed: b {gone}" in logged(path), "the failure in the file")
        assert "not-alive: b" in logged(path)
        a.driver.apply(lambda node, now: node.force_leave("b", prune=True, now=now))
        await eventually(
            lambda: logged(path)[-2:] != [] and logged(path).count("not-alive: b") == 2, "the end"
        )
    snapshot = read_snapshot(path.read_bytes(), rejoin=False)
    assert [peer.name for peer in snapshot.alive + snapshot.failed] == ["a"]


async def test_incomplete_line_is_truncated_before_appending(path):
    begins(path, b"alive: x 10.0.0.1:7946\nclock: 7\nevent-cl")
    async with running("a", "127.1.40.11", **settings(path)) as a:
        assert a.driver.node.clocks == (7, 0, 0)
        await eventually(lambda: f"alive: a {where(a)}" in logged(path), "the agent itself in the file")
    assert not [line for line in logged(path) if line.startswith("event-cl")]


# --- replacing --------------------------------------------------------------------------------------------


async def test_large_file_is_compacted_to_the_same_state(path):
    line = b"alive: x 127.1.40.99:7946\n"
    begins(path, line + b"clock: 7\n" + b"alive: gone 10.0.0.2:7946\nnot-alive: gone\n" * 4000)
    path.chmod(0o640)
    before = path.stat()
    assert before.st_size > MIN_REPLACED_BYTES
    async with running("a", "127.1.40.12", **settings(path)) as a:
        await eventually(lambda: path.stat().st_size < 200, "a short file")
        # Nobody has heard of that member yet, and it is still asked.
        assert set(logged(path)) >= {line.decode().rstrip(), f"alive: a {where(a)}", "clock: 7"}
        assert path.stat().st_ino != before.st_ino
        assert stat.S_IMODE(path.stat().st_mode) == 0o640
        # The agent locks the new file just after the rename, and before its next write.
        a.send_event("deploy", coalesce=False)
        await eventually(lambda: "event-clock: 1" in logged(path), "the event's time in the file")
        with pytest.raises(StartError, match="another agent"):
            open_snapshot(path, "b", rejoin=False)
    assert [p.name for p in path.parent.iterdir()] == [path.name]


async def test_member_that_left_is_not_in_the_compacted_file(path, monkeypatch):
    monkeypatch.setattr(module, "MIN_REPLACED_BYTES", 0)
    monkeypatch.setattr(module, "BYTES_PER_MEMBER", 0)
    async with running("b", "127.1.40.22") as b:
        async with running("x", "127.1.40.23") as x:
            await join(x, b)
            begins(path, f"alive: b {where(b)}\nalive: x {where(x)}\n".encode())
            await x.leave()
        await eventually(lambda: statuses(b)["x"] == "left", "the leave at the other")
        async with running("a", "127.1.40.24", **settings(path)) as a:
            await eventually(lambda: len(statuses(a)) == 2, "the cluster again")
            await eventually(lambda: not a.driver.node.saved_state().failed, "the leave at the agent")
            a.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
            await eventually(lambda: "event-clock: 1" in logged(path), "a file of now")
            assert f"alive: b {where(b)}" in logged(path)
            assert not [line for line in logged(path) if line.startswith("alive: x")]


async def test_removed_file_is_recreated(path, monkeypatch):
    monkeypatch.setattr(module, "REWRITE_INTERVAL", 0.1)
    begins(path, b"").chmod(0o640)
    async with running("a", "127.1.40.13", **settings(path)) as a, running("b", "127.1.40.14") as b:
        await eventually(lambda: path.exists() and logged(path), "a file")
        path.unlink()
        await join(b, a)
        await eventually(lambda: path.exists() and f"alive: b {where(b)}" in logged(path), "the file again")
        assert f"alive: a {where(a)}" in logged(path)
        assert stat.S_IMODE(path.stat().st_mode) == 0o640


async def test_compacted_file_is_appended_to_and_the_old_file_is_released(path):
    begins(path, b"clock: 1\n" * (MIN_REPLACED_BYTES // 8))
    with path.open() as old:
        async with running("a", "127.1.40.13", **settings(path)) as a:
            await eventually(lambda: path.stat().st_size < 1000, "the compaction")
            with path.open() as compacted:
                a.send_event("deploy", coalesce=False)
                await eventually(lambda: "event-clock: 1" in logged(path), "the event's time in the file")
                assert "event-clock: 1" in compacted.read()
            fcntl.flock(old, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises if the agent has the old file open


async def test_file_that_was_unwritable_at_the_start_is_written_later(path, monkeypatch, caplog):
    os_open, errors = os.open, [PermissionError(errno.EACCES, "Permission denied")]

    def fail_once(name, *arguments, **options):
        if name == path.name and errors:
            raise errors.pop()
        return os_open(name, *arguments, **options)

    monkeypatch.setattr(os, "open", fail_once)
    monkeypatch.setattr(module, "REWRITE_INTERVAL", 0.01)
    async with running("a", "127.1.40.13", **settings(path)) as a:
        await eventually(lambda: "snapshot written again" in caplog.messages, "the recovery")
        assert f"alive: a {where(a)}" in logged(path)


async def test_externally_truncated_file_is_rewritten_at_shutdown(path):
    async with running("a", "127.1.40.26", **settings(path)) as a, running("b", "127.1.40.27") as b:
        await join(b, a)
        await eventually(lambda: path.exists() and f"alive: b {where(b)}" in logged(path), "both in the file")
        os.truncate(path, path.read_bytes().index(b"\n") + 1)
        a.stop()
        await eventually(lambda: f"alive: b {where(b)}" in logged(path), "the file whole again")


async def test_full_disk_is_logged_once_and_the_agent_continues(path, monkeypatch, caplog):
    monkeypatch.setattr(module, "REWRITE_INTERVAL", 0.1)
    real, full, tries = os.write, [], []

    def write(fd, data):
        if full and data[:5] in (b"alive", b"clock", b"not-a"):
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(fd, data)

    def no_room(*_args, **_kwargs):
        tries.append(True)
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patches:
        patches.setattr(module.os, "write", write)
        patches.setattr(user_file, "replace_file", no_room)
        async with running("a", "127.1.40.15", **settings(path)) as a, running("b", "127.1.40.16") as b:
            await eventually(lambda: path.exists() and logged(path), "a file")
            full.append(True)
            await join(b, a)
            await eventually(lambda: "cannot write the snapshot" in caplog.text, "a line in the log")
            await eventually(lambda: len(tries) >= 3, "three attempts to replace the file")
            assert caplog.text.count("cannot write the snapshot") == 1
            assert statuses(a) == {"a": "alive", "b": "alive"}
            full.clear()
            patches.undo()
            monkeypatch.setattr(module, "REWRITE_INTERVAL", 0.1)
            await eventually(lambda: f"alive: b {where(b)}" in logged(path), "the file whole again")
            await eventually(lambda: "snapshot written again" in caplog.text, "a line in the log")


# --- refusals at the start --------------------------------------------------------------------------------


def rejection(path: Path, kind: type[GossipError] = ConfigError) -> str:
    """Return the error that rejects a snapshot. It must be a `ConfigError` unless `kind` says otherwise."""
    with pytest.raises(kind) as caught:
        open_snapshot(path, "a", rejoin=False)
    text = str(caught.value)
    assert text.startswith(f"cannot use snapshot {path}: ")
    assert "\n" not in text
    return text


def test_other_kind_of_file_is_rejected_and_left_unchanged(path):
    begins(path, b"root:x:0:0\n")
    assert "not a snapshot of Serf or gossip, it begins with 'root:x:0:0'" in rejection(path)
    assert path.read_bytes() == b"root:x:0:0\n"


async def test_a_link_stays_and_its_target_is_written(path, tmp_path, monkeypatch):
    monkeypatch.setattr(module, "MIN_REPLACED_BYTES", 0)
    monkeypatch.setattr(module, "BYTES_PER_MEMBER", 1)
    target = begins(tmp_path / "target")
    path.symlink_to(target)
    async with running("a", "127.1.40.20", **settings(path)) as a:
        await eventually(lambda: f"alive: a {where(a)}" in logged(target), "the record of the agent itself")
    assert path.is_symlink()


async def test_link_that_appears_after_the_start_is_not_followed(path, tmp_path):
    other, link = begins(tmp_path / "other", b"another file"), tmp_path / "link"
    link.symlink_to(other)
    async with running("a", "127.1.40.20", **settings(path)):
        link.replace(path)
    assert other.read_bytes() == b"another file"
    assert not path.is_symlink()


def test_a_directory_and_a_pipe_are_rejected(path, tmp_path):
    assert "is a directory" in rejection(tmp_path)
    os.mkfifo(path)
    assert "not a regular file" in rejection(path)


def test_a_directory_that_does_not_exist_is_named(tmp_path):
    assert "no such file or directory" in rejection(tmp_path / "missing" / "agent.snap")


def test_only_the_end_of_a_very_long_file_is_read(path, monkeypatch):
    monkeypatch.setattr(module, "MAX_SNAPSHOT_BYTES", 60)
    begins(path, b"alive: old 10.0.0.1:7946\n" * 3 + b"alive: x 10.0.0.2:7946\nalive: y 10.0.0.3:7946\n")
    file = open_snapshot(path, "a", rejoin=False)
    file.close()
    assert [peer.name for peer in file.snapshot.alive] == ["x", "y"]


@pytest.mark.parametrize("number", [errno.EACCES, errno.EROFS, errno.ENOSPC])
async def test_unwritable_snapshot_is_still_read(path, monkeypatch, caplog, number):
    begins(path, b"alive: x 10.0.0.1:7946\n")
    real = os.open

    def read_only(name, flags, *mode, **options):
        if name == path.name and flags & os.O_RDWR:
            raise OSError(number, os.strerror(number))
        return real(name, flags, *mode, **options)

    monkeypatch.setattr(module, "REWRITE_INTERVAL", 0.1)
    with monkeypatch.context() as patches:
        patches.setattr(module.os, "open", read_only)
        async with running("a", "127.1.40.21", **settings(path)) as a:
            await eventually(lambda: "cannot write the snapshot" in caplog.text, "a line in the log")
            assert [peer.name for peer in a.driver.node.saved_state().failed] == ["x"]
            patches.undo()
            await eventually(lambda: f"alive: a {where(a)}" in logged(path), "the file to be written")
    assert caplog.text.count("cannot write the snapshot") == 1


async def test_file_in_a_read_only_directory_is_overwritten_in_place(path, monkeypatch, caplog):
    def refused(*_args, **_kwargs):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(user_file, "replace_file", refused)
    monkeypatch.setattr(module, "MIN_REPLACED_BYTES", 0)
    monkeypatch.setattr(module, "BYTES_PER_MEMBER", 1)
    begins(path, b"# a comment\nalive: x 10.0.0.1:7946\n")
    async with running("a", "127.1.40.22", **settings(path)) as a:
        await eventually(
            lambda: "comment" not in logged(path) and f"alive: a {where(a)}" in logged(path), "a new file"
        )
    assert "cannot write the snapshot" not in caplog.text


async def test_first_write_in_place_leaves_a_readable_file_after_each_step(path, monkeypatch):
    steps = []

    def refused(*_args, **_kwargs):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(user_file, "replace_file", refused)
    monkeypatch.setattr(os, "fsync", lambda _fd: steps.append(path.read_bytes()))
    monkeypatch.setattr(module, "MIN_REPLACED_BYTES", 0)
    monkeypatch.setattr(module, "BYTES_PER_MEMBER", 1)
    async with running("a", "127.1.40.22", **settings(path)):
        await eventually(lambda: len(steps) >= 2, "the padding and the content")
    assert [len(read_snapshot(text, rejoin=False).alive) for text in steps[:2]] == [0, 1]


@pytest.mark.parametrize(
    "text",
    [
        bytes(512) + b"alive: x 10.0.0.1:7946\n",
        b"alive: x 10.0.0.1:7946\n" + bytes(512),
        b"clock: 7\n" + bytes(4096) + b"alive: x 10.0.0.1:7946\nclock: 8\n",
        bytes(512) + b"\nalive: x 10.0.0.1:7946\n",
        b"0.0.9:7946\nalive: x 10.0.0.1:7946\n",
    ],
)
def test_damage_from_a_machine_crash_is_skipped(path, text):
    file = open_snapshot(begins(path, text), "a", rejoin=False)
    file.close()
    assert [peer.name for peer in file.snapshot.alive] == ["x"]


def test_two_agents_do_not_share_a_file(path):
    first = open_snapshot(path, "a", rejoin=False)
    assert "another agent writes to it" in rejection(path, StartError)
    first.close()
    open_snapshot(path, "a", rejoin=False).close()
    assert stat.S_IMODE(path.stat().st_mode) & 0o777 == 0o644 & ~_umask()


def _umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask


def test_invalid_lines_are_counted_in_the_log(path, caplog):
    open_snapshot(begins(path, b"alive: x 10.0.0.1:7946\n?\n!\n"), "a", rejoin=False).close()
    assert "invalid lines" in caplog.text
