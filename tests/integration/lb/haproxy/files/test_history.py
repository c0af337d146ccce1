"""The history stays within its limits, and a damaged line does not affect other entries."""

import json
import shutil

import pytest

from lb.haproxy.files import history
from lb.haproxy.files.history import History


def reasons(folder) -> list[str]:
    return [entry.reason for entry in History(folder).entries()]


def test_each_change_survives_a_restart_with_its_reason_and_its_file(tmp_path):
    first = History(tmp_path / "h")
    first.record(b"one", "web-1 arrived", again=True)
    first.record(b"one", "checked", again=False)
    later = History(tmp_path / "h")
    later.record(b"one", "start", again=False)
    later.record(b"two", "web-\udcff\n failed", again=True)
    later.record(b"two", "restored: hand edit", again=True)
    entries = History(tmp_path / "h").entries()
    assert [(entry.id, entry.reason) for entry in entries] == [
        (1, "web-1 arrived"),
        (2, "web-\udcff\n failed"),
        (3, "restored: hand edit"),
    ]
    assert [later.content(entry) for entry in entries] == [b"one", b"two", b"two"]
    assert {path.stat().st_mode & 0o777 for path in (tmp_path / "h").iterdir()} == {0o600}


@pytest.mark.parametrize("damage", [b'{"id": 3, "at', b"\xff\x00", b"[" * 100_000, b'{"id": "x"}', b"\n\n"])
def test_damaged_line_does_not_affect_other_entries(tmp_path, damage):
    History(tmp_path).record(b"one", "first", again=True)
    with (tmp_path / history.LOG_NAME).open("ab") as log:
        log.write(damage)
    History(tmp_path).record(b"two", "second", again=True)
    assert reasons(tmp_path) == ["first", "second"]


def test_crash_leftovers_are_deleted_and_unrelated_files_are_kept(tmp_path):
    for name in ("new.x1.tmp", "notes.txt"):
        (tmp_path / name).touch()
    kept = History(tmp_path)
    kept.record(b"one", "first", again=True)
    (entry,) = kept.entries()
    assert {path.name for path in tmp_path.iterdir()} == {"notes.txt", history.LOG_NAME, entry.digest}


def test_modified_stored_file_is_not_returned(tmp_path):
    kept = History(tmp_path)
    kept.record(b"one", "first", again=True)
    (entry,) = kept.entries()
    (tmp_path / entry.digest).write_bytes(b"forged")
    assert kept.content(entry) is None


def test_oldest_entries_and_files_are_dropped_at_the_limits(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "MAX_ENTRIES", 4)
    monkeypatch.setattr(history, "MAX_FILES", 3)
    kept = History(tmp_path)
    for number in range(8):
        kept.record(b"%d" % number, f"{number}", again=True)
    assert reasons(tmp_path) == [str(number) for number in range(8)]
    kept.record(b"8", "8", again=True)
    entries = kept.entries()
    assert [entry.reason for entry in entries] == ["5", "6", "7", "8"]
    assert [kept.content(entry) for entry in entries] == [None, b"6", b"7", b"8"]
    kept.record(b"9", "9", again=True)
    assert [entry.id for entry in kept.entries()] == [6, 7, 8, 9, 10]


def test_size_limit_drops_old_files_but_keeps_the_newest(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "MAX_FILES_BYTES", 10)
    kept = History(tmp_path)
    for content in (b"12345", b"67890", b"12345678901"):
        kept.record(content, "", again=True)
        sizes = [len(kept.content(entry) or b"") for entry in kept.entries()]
        assert sizes == {b"12345": [5], b"67890": [5, 5]}.get(content, [0, 0, 11])


def test_long_reason_is_truncated(tmp_path):
    History(tmp_path).record(b"", "x" * (history.MAX_REASON + 1), again=True)
    reason = json.loads((tmp_path / history.LOG_NAME).read_bytes())["reason"]
    assert reason == "x" * (history.MAX_REASON - 3) + "..."


@pytest.mark.trio
async def test_each_period_in_which_the_history_cannot_be_written_is_logged_once(tmp_path, caplog):
    parent = tmp_path / "missing"
    kept = History(parent / "history")
    for number in (1, 2):
        caplog.clear()
        assert [await kept.record_async(b"file", "reason", True) for _ in range(2)] == [0, 0]
        assert [record.folder for record in caplog.records] == [parent / "history"]
        parent.mkdir()
        assert await kept.record_async(b"file", "reason", True) == number
        shutil.rmtree(parent)
