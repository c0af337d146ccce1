"""HAProxy starts with the last good file, and the owner's text is there again afterwards, whoever dies."""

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
    made.keep_good(GOOD)
    return made


def lend(file: ConfigFile) -> str:
    """Do what the start of a container does."""
    command = [sys.executable, "-m", "lb.haproxy.files.fallback_config", str(file.target)]
    return subprocess.run(command, check=True, capture_output=True, text=True).stderr


def test_another_process_gives_back_what_one_has_lent(file: ConfigFile) -> None:
    file.target.write_bytes(BROKEN)
    assert "haproxy refuses its file: starting it with the last good one" in lend(file)
    assert file.target.read_bytes() == GOOD
    FallbackConfig(file).give_back()
    assert file.target.read_bytes() == BROKEN
    FallbackConfig(file).give_back()
    assert file.target.read_bytes() == BROKEN


def test_a_file_that_works_is_left_alone(file: ConfigFile) -> None:
    file.target.write_bytes(GOOD + b"# mine\n")
    assert lend(file) == ""
    assert file.target.read_bytes() == GOOD + b"# mine\n"


def test_what_the_owner_has_written_meanwhile_stays(file: ConfigFile) -> None:
    file.target.write_bytes(BROKEN)
    lend(file)
    file.target.write_bytes(GOOD + b"# better\n")
    FallbackConfig(file).give_back()
    assert file.target.read_bytes() == GOOD + b"# better\n"
