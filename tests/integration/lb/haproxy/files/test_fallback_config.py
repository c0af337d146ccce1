"""HAProxy starts with the last known good file, and the operator's version is restored even after a crash."""

import subprocess
import sys
from pathlib import Path

import pytest

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.process.validate import Validator

pytestmark = pytest.mark.haproxy

GOOD = b"""defaults
    mode http
    timeout connect 5s
    timeout client 5s
    timeout server 5s
frontend www
    bind 127.0.0.1:8080
"""
BROKEN = GOOD.replace(b"http", b"nothing")


@pytest.fixture
def file(tmp_path: Path) -> ConfigFile:
    made = ConfigFile(tmp_path / "haproxy.cfg", Validator())
    made.target.write_bytes(GOOD)
    made.save_good(GOOD)
    return made


def install_fallback(file: ConfigFile) -> str:
    """Install the fallback as a container's startup script does."""
    command = [sys.executable, "-m", "lb.haproxy.files.fallback_config", str(file.target)]
    return subprocess.run(command, check=True, capture_output=True, text=True).stderr


def test_another_process_restores_the_original_file(file: ConfigFile) -> None:
    file.target.write_bytes(BROKEN)
    assert "haproxy refuses its file: starting it with the last good one" in install_fallback(file)
    assert file.target.read_bytes() == GOOD
    FallbackConfig(file).restore_original()
    assert file.target.read_bytes() == BROKEN
    file.target.write_bytes(GOOD)
    FallbackConfig(file).restore_original()
    assert file.target.read_bytes() == GOOD


def test_valid_file_is_left_alone(file: ConfigFile) -> None:
    file.target.write_bytes(GOOD + b"# mine\n")
    FallbackConfig(file).install_fallback()
    assert file.target.read_bytes() == GOOD + b"# mine\n"


def test_last_good_file_that_has_become_invalid_is_not_its_own_fallback(file: ConfigFile, caplog) -> None:
    file.target.write_bytes(BROKEN)
    file.save_good(BROKEN)
    FallbackConfig(file).install_fallback()
    assert (len(list(file.directory.iterdir())), caplog.messages) == (2, [])


def test_edit_made_while_the_fallback_is_installed_is_kept(file: ConfigFile, caplog) -> None:
    file.target.write_bytes(BROKEN)
    FallbackConfig(file).install_fallback()
    assert caplog.records[-1].copy.read_bytes() == BROKEN
    file.target.write_bytes(GOOD + b"# better\n")
    FallbackConfig(file).restore_original()
    assert file.target.read_bytes() == GOOD + b"# better\n"


@pytest.mark.parametrize("missing", ["haproxy.cfg", ".lb.good"])
def test_nothing_is_installed_unless_both_files_exist(file: ConfigFile, missing: str) -> None:
    file.target.write_bytes(BROKEN)
    (file.directory / missing).unlink()
    FallbackConfig(file).install_fallback()
    assert len(list(file.directory.iterdir())) == 1


def test_original_that_cannot_be_read_is_logged(file: ConfigFile, caplog) -> None:
    (file.directory / ".lb.refused").mkdir()
    FallbackConfig(file).restore_original()
    assert ".lb.refused" in caplog.records[-1].reason
