"""Everything that Serf has is different, absent or the same, and a test proves what is not absent.

`docs/serf-compatibility.md` lists what is different or absent. `serf_compatibility.toml` lists the rest.
"""

from __future__ import annotations

import re
import subprocess
import tomllib
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from gossip.ipc.protocol import Command
from gossip.settings.unsupported import ABSENT_FLAGS, ABSENT_KEYS
from tests.support.paths import ROOT

PROOFS = tomllib.loads(Path(__file__).with_name("serf_compatibility.toml").read_text())
OUR_COMMANDS = {Command.EXPLAIN, Command.DOCTOR, Command.OVERVIEW, Command.RELOAD, Command.NOTES}


class Row(NamedTuple):
    """What the page or the list of proofs says of one subject."""

    subject: str
    verdict: str
    reason: str
    cell: str


def subjects_of(cell: str) -> list[str]:
    """Return what a first cell stands for: "IPC `join` `leave`" for two commands."""
    forms = {"agent": "`serf agent {}`", "key": "key `{}`", "keys": "key `{}`", "IPC": "IPC `{}`"}
    if found := re.fullmatch(r"(agent|keys?|IPC)((?: `[^`]+`)+)", cell):
        return [forms[found[1]].format(name) for name in re.findall(r"`([^`]+)`", found[2])]
    if found := re.fullmatch(r"`(serf [a-z-]+)`((?: `-[^`]+`)*)", cell):
        return [f"`{found[1]}`", *(f"`{found[1]} {flag}`" for flag in re.findall(r"`([^`]+)`", found[2]))]
    return [cell]


@cache
def rows() -> tuple[Row, ...]:
    found = [Row(name, "same", "", cell) for cell in PROOFS["same"] for name in subjects_of(cell)]
    verdict = ""
    for line in (ROOT / "docs" / "serf-compatibility.md").read_text().splitlines():
        if line.startswith("## "):
            verdict = {"Different": "different", "Absent": "absent"}[line[3:]]
        if not line.startswith("| ") or line.startswith("| Serf "):
            continue
        cell, _, reason = (part.strip() for part in line.strip("| ").partition(" | "))
        found += [Row(name, verdict, reason, cell) for name in subjects_of(cell)]
    return tuple(found)


def subjects() -> set[str]:
    return {row.subject for row in rows()}


def test_no_subject_has_two_rows():
    assert len(subjects()) == len(rows()) > 100


@pytest.mark.parametrize("row", rows(), ids=lambda row: row.subject)
def test_each_row_has_a_verdict_a_reason_and_a_test_that_exists(row):
    assert bool(row.reason) == (row.verdict != "same")
    if row.verdict != "absent":
        test = PROOFS[row.verdict][row.cell]
        path, name = test.split("::")
        assert re.search(rf"^(async )?def {name}\(", (ROOT / path).read_text(), re.MULTILINE), test


def test_no_test_proves_a_row_that_is_gone():
    assert PROOFS["different"].keys() <= {row.cell for row in rows() if row.verdict == "different"}


@pytest.mark.parametrize("command", sorted(set(Command) - OUR_COMMANDS))
def test_every_ipc_command_has_a_row(command):
    assert f"IPC `{command}`" in subjects()


@pytest.mark.parametrize("name", [*ABSENT_KEYS, *(flag.removeprefix("-") for flag in ABSENT_FLAGS)])
def test_what_is_left_out_on_purpose_is_called_absent(name):
    verdicts = {row.subject: row.verdict for row in rows()}
    subject = f"`serf agent {name}`" if name.startswith("-") else f"key `{name}`"
    assert verdicts.get(subject, "absent") == "absent"


@pytest.mark.serf
def test_every_command_and_flag_in_the_help_of_serf_has_a_row():
    commands = re.findall(r"^    ([a-z-]+)  ", _help(), re.MULTILINE)
    assert "members" in commands
    missing = []
    for command in commands:
        flags = re.findall(r"^  (-[a-z-]{2,})", _help(command), re.MULTILINE)
        assert flags or command in ("keygen", "version"), command
        wanted = {f"`serf {command} {flag}`" for flag in flags}
        if command != "agent":
            wanted.add(f"`serf {command}`")
        missing += [name for name in sorted(wanted) if not {name, name.replace(command, "…")} & subjects()]
    assert missing == []


def _help(*words: str) -> str:
    done = subprocess.run(["serf", *words, "-help"], capture_output=True, text=True, timeout=20, check=False)
    return done.stdout + done.stderr
