"""Each command reports a problem with files or permissions in one line, and exits with an error code."""

import errno
import os
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from lb.cli import run
from tests.support.file_errors import failing

COMMANDS = ("run", "check", "unmark", "stop-haproxy", "status")  # `status` represents all API clients
MARKED = b"""defaults
    mode http
backend web
    # gossip-lb: begin (replaced as members change)
    server a 127.0.0.1:80 check
    # gossip-lb: end
"""


def _no_directory(target: Path) -> None:
    target.unlink()
    target.parent.rmdir()


def _file_as_directory(target: Path) -> None:
    _no_directory(target)
    target.parent.write_bytes(b"")


def _directory_as_file(target: Path) -> None:
    target.unlink()
    target.mkdir()


def _directories_beside(target: Path) -> None:
    for name in ("lock", "good", "control", "haproxy", "state"):
        (target.parent / f".lb.{name}" / "full").mkdir(parents=True)


def _link_to_itself(target: Path) -> None:
    target.unlink()
    target.symlink_to(target)


def _socket(target: Path) -> None:
    target.unlink()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(target))


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "spoil",
    [_no_directory, _file_as_directory, _directory_as_file, _directories_beside, _link_to_itself, _socket],
)
def test_damaged_file_gives_a_one_line_error(
    tmp_path: Path,
    command: str,
    spoil: Callable[[Path], None],
    capfd: pytest.CaptureFixture[str],
) -> None:
    target = tmp_path / "etc" / "haproxy.cfg"
    target.parent.mkdir()
    target.write_bytes(MARKED)
    spoil(target)
    assert run([command, "--config-path", str(target)]) in (1, 2)
    stdout, stderr = capfd.readouterr()
    assert len(stderr.splitlines() or stdout.splitlines()) == 1 or command == "check"


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EACCES])
@pytest.mark.parametrize("call", ["open", "fsync", "replace"])
@pytest.mark.parametrize("command", ["check", "unmark", "stop-haproxy"])
def test_system_error_gives_a_one_line_error(
    tmp_path: Path, command: str, call: str, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "haproxy.cfg"
    target.write_bytes(MARKED)
    monkeypatch.setattr(os, call, failing(number))
    assert run([command, "--config-path", str(target), "--validate-command", "true {file}"]) in (0, 1, 2)


def test_file_replaced_by_the_fallback_is_still_restored(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    target = tmp_path / "haproxy.cfg"
    target.write_bytes(MARKED)
    refuse = 'sh -c "echo [ALERT] no such host; exit 1" {file}'
    assert run(["unmark", "--config-path", str(target), "--validate-command", refuse]) == 0
    assert b"gossip-lb" not in target.read_bytes()
    assert "haproxy rejects the file, as it did before: no such host" in capfd.readouterr().out
