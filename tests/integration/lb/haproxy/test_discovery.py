"""Identifying HAProxy by pid and start time, and reading its configuration files from its command line."""

import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from lb.haproxy.process.discovery import ProcessRecord, identify, parse_command_line


@pytest.mark.parametrize(
    ("words", "files"),
    [
        ("haproxy -W -db -S /m.sock -f /a.cfg", ("/a.cfg",)),
        ("haproxy -sf 8383 8384 -x sockpair@3 -W -S /m.sock -f /a.cfg", ("/a.cfg",)),
        ("haproxy -f a.cfg -f b.cfg -- c.cfg d.cfg", ("a.cfg", "b.cfg", "c.cfg", "d.cfg")),
        ("haproxy -v", ()),
        ("haproxy -f", ("",)),
    ],
)
def test_config_files_are_read_from_the_command_line(words: str, files: tuple[str, ...]) -> None:
    assert parse_command_line(words.split())[0] == files


def test_only_options_that_affect_validation_are_kept() -> None:
    words = "haproxy -W -db -dr -S /m.sock -L peer -f a.cfg"
    assert parse_command_line(words.split())[1] == ("-W", "-dr", "-L", "peer")


def test_record_matches_only_the_recorded_process(tmp_path: Path) -> None:
    record = ProcessRecord(tmp_path / "record")
    assert record.find() is None
    record.write(os.getpid())
    assert record.find() == identify(os.getpid())
    line = msgspec.json.decode(record.path.read_bytes())
    for key, other in (("start_time", line["start_time"] - 1), ("boot_id", "another"), ("pid", 2**22 + 1)):
        record.path.write_bytes(msgspec.json.encode(line | {key: other}))
        assert record.find() is None, key
    record.path.write_bytes(b"{")
    assert record.find() is None
    record.forget()
    record.forget()
    assert list(tmp_path.iterdir()) == []


def test_record_replaces_a_symlink_instead_of_following_it(tmp_path: Path) -> None:
    (tmp_path / "victim").write_text("precious")
    record = ProcessRecord(tmp_path / "record")
    record.path.symlink_to(tmp_path / "victim")
    record.write(os.getpid())
    assert (tmp_path / "victim").read_text() == "precious"
    assert record.find() is not None


def test_exited_process_cannot_be_identified_or_recorded(tmp_path: Path) -> None:
    gone = os.posix_spawn("/bin/true", ["true"], {})
    os.waitid(os.P_PID, gone, os.WEXITED | os.WNOWAIT)  # a zombie
    assert identify(gone) is None
    record = ProcessRecord(tmp_path / "record")
    with pytest.raises(ProcessLookupError):
        record.write(gone)
    os.waitpid(gone, 0)
    assert identify(gone) is None
    with pytest.raises(ProcessLookupError):
        record.write(gone)
    assert list(tmp_path.iterdir()) == []


def test_directory_expands_to_its_configuration_files(tmp_path: Path) -> None:
    for name in ("b.cfg", "a.cfg", ".hidden.cfg", "a.cfg.bak-1"):
        (tmp_path / name).touch()
    (tmp_path / "folder.cfg").mkdir()
    files = [tmp_path / "a.cfg", tmp_path / "b.cfg"]
    command = [sys.executable, "-c", "print(flush=True); input()", "-f", tmp_path.name]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=tmp_path.parent
    ) as running:
        running.stdout.readline()
        assert identify(running.pid).paths == (tmp_path,)
        for ignored in (None, tmp_path / "c.txt", tmp_path.parent / "c.cfg"):
            assert identify(running.pid, ignored).files == tuple(files)
        assert identify(running.pid, tmp_path / "B.cfg").files == (tmp_path / "B.cfg", *files)
        running.communicate(b"\n")
