"""A person at a balancer, who types commands of ``gossip-lb``."""

import json
from pathlib import Path
from typing import Any

import pytest

from lb.cli import run


class Person:
    """Types commands, for the balancer of one file, and reads what they say."""

    def __init__(self, file: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.file = file
        self._capsys = capsys

    def say(self, *words: str, code: int = 0) -> str:
        """Return the output of a command, which must end with `code`."""
        found = run([*words, f"--config-path={self.file}"])
        output = self._capsys.readouterr()
        assert found == code, output.err
        return output.err if code in (1, 2) else output.out

    def glance(self) -> str:
        """Return the status as text, whatever its code: it may still change."""
        run(["status", f"--config-path={self.file}"])
        return self._capsys.readouterr().out

    def status(self) -> dict[str, Any]:
        """Return the status, "" for HAProxy's state of each server that it does not have."""
        run(["status", "--format=json", f"--config-path={self.file}"])
        text = self._capsys.readouterr().out
        return json.loads(text) if text else {"servers": []}

    def in_haproxy(self) -> dict[str, str]:
        """Return HAProxy's state of each server."""
        return {row["member"]: row["haproxy"] for row in self.status()["servers"] if row["haproxy"]}

    def servers(self) -> set[str]:
        """Return the servers in the file."""
        lines = self.file.read_text().splitlines()
        return {line.split()[1] for line in lines if line.startswith("    server ")}
