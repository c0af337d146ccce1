"""Decides the level of each test. The Makefile selects tests with pytest's option ``--level``.

Every test has exactly one level, so a test without a marker runs in `make test`, wherever its file is.
"""

import ast
from collections.abc import Set
from enum import StrEnum
from functools import cache
from pathlib import Path

from tests.support.paths import ROOT

UNIT_TESTS = ROOT / "tests/unit"
_SYSTEM_LABELS = frozenset({"system", "docker", "history"})
_SIMULATION_FOLDERS = frozenset({"sim", "policy", "properties"})
"""These tests compute for long. In the unit tests' single process, they would leave the other cores idle."""


class Level(StrEnum):
    """tests/README.md says which command runs which levels."""

    UNIT = "unit"
    SIMULATION = "simulation"
    INTEGRATION = "integration"
    SYSTEM = "system"
    SOAK = "soak"


def parse_levels(text: str) -> frozenset[Level]:
    """Return the levels in a list such as ``unit,simulation``. Raise `ValueError` for an unknown level."""
    return frozenset(map(Level, text.split(",")))


def level_of(file: Path, labels: Set[str]) -> Level:
    """Return the level of a test in `file`. `labels` are the names of its markers and of its needs."""
    if "soak" in labels:
        return Level.SOAK
    if labels & _SYSTEM_LABELS:
        return Level.SYSTEM
    return _default_level(file)


@cache
def _default_level(file: Path) -> Level:
    if not file.is_relative_to(UNIT_TESTS):
        return Level.INTEGRATION
    folders = file.relative_to(UNIT_TESTS).parts
    return Level.UNIT if _SIMULATION_FOLDERS.isdisjoint(folders) else Level.SIMULATION


def possible_levels(file: Path) -> set[Level]:
    """Return the levels that the tests in `file` can have, without the slow import of the file."""
    shared = _module_labels(file.read_text())
    return {level_of(file, shared | own) for own in (set(), {"system"}, {"soak"})}


def _module_labels(source: str) -> set[str]:
    """Return the labels that a literal ``pytestmark`` gives to all tests. Computed markers are left out."""
    if "pytestmark" not in source or not any(label in source for label in ("soak", *_SYSTEM_LABELS)):
        return set()  # most files need not be parsed
    markers: list[ast.expr] = []
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign([ast.Name("pytestmark")], value):
                markers = value.elts if isinstance(value, ast.List) else [value]
    labels = set()
    for marker in markers:
        match marker:
            case ast.Attribute(ast.Attribute(ast.Name("pytest"), "mark"), name):
                labels.add(name)
            case ast.Call(ast.Attribute(_, "needs"), needs):
                labels.update(need.value for need in needs if isinstance(need, ast.Constant))
    return labels
