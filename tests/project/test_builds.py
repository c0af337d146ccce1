"""A build does not depend on the settings of the machine that made the checkout."""

import re
import subprocess

import pytest

from tests.support.paths import ROOT

pytestmark = [pytest.mark.system, pytest.mark.needs("git", "make")]


def output_of(*command):
    return subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout


def test_checkout_with_autocrlf_has_unix_line_endings(tmp_path):
    output_of("git", "-c", "core.autocrlf=true", "checkout-index", "--all", f"--prefix={tmp_path}/")
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    text_files = [path for path in files if b"\0" not in path.read_bytes()]
    assert tmp_path / "images/haproxy/bin/init" in text_files
    assert [path for path in text_files if b"\r\n" in path.read_bytes()] == []


def test_lock_files_are_resolved_for_the_oldest_supported_python():
    (oldest,) = re.findall(r'requires-python = ">=(.*)"', (ROOT / "pyproject.toml").read_text())
    commands = output_of("make", "--dry-run", "--old-file=.venv/bin/uv", "lock").decode().splitlines()
    resolvers = [command for command in commands if "pip compile" in command]
    assert resolvers
    assert all(f"--python-version {oldest} " in command for command in resolvers)
