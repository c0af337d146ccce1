"""Runs ``gossip-lb`` commands against a load balancer in tests."""

import json
from pathlib import Path
from typing import Any

import pytest

from lb.cli import run
from tests.support.site import Balancer

DETECTS_FAILURES = {"profile": "local"}
"""The flags for the members of a test that waits for a member to be declared failed."""


def metric(balancer: Balancer, series: str) -> float:
    """Return the value of `series`, which is a metric's name followed by its labels."""
    values = dict(line.rsplit(" ", 1) for line in balancer.get("/metrics").splitlines())
    return float(values[series])


class CliRunner:
    """Runs commands against the load balancer that manages `file`, and returns their output."""

    def __init__(self, file: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.file = file
        self._capsys = capsys

    def run_command(self, *words: str, code: int = 0) -> str:
        """Run a command, assert that it exits with `code`, and return its output or its error message."""
        found = run([*words, f"--config-path={self.file}"])
        output = self._capsys.readouterr()
        assert found == code, output.err
        return output.err if code in (1, 2) else output.out

    def status_text(self) -> str:
        """Return the status as text. The exit code is ignored, because the state may still be changing."""
        run(["status", f"--config-path={self.file}"])
        return self._capsys.readouterr().out

    def status(self) -> dict[str, Any]:
        """Return the status as JSON data, without servers if the load balancer does not respond."""
        run(["status", "--format=json", f"--config-path={self.file}"])
        text = self._capsys.readouterr().out
        return json.loads(text) if text else {"servers": []}

    def in_haproxy(self) -> dict[str, str]:
        """Return HAProxy's state of each server."""
        return {row["member"]: row["haproxy"] for row in self.status()["servers"] if row["haproxy"]}

    def servers(self) -> set[str]:
        """Return the servers in the file."""
        lines = self.file.read_text().splitlines()
        return {line.split()[1] for line in lines if line.startswith("    server ")} - {"lb:wait"}
