"""The Prometheus text format, version 0.0.4.

The official client library is not used, because it would add 3 MB, a tenth of an agent's memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Value = int | float


class Family(NamedTuple):
    """One metric. `samples` is keyed by label value, and a metric without a label uses the key ""."""

    name: str
    kind: str  # counter, gauge or summary
    help: str
    samples: Mapping[str, Value]
    label: str = ""


def single(name: str, kind: str, text: str, value: Value) -> Family:
    """Return a metric without a label."""
    return Family(name, kind, text, {"": value})


def expose(families: Iterable[Family]) -> str:
    """Return the text that Prometheus reads."""
    lines: list[str] = []
    for family in families:
        lines += (f"# HELP {family.name} {_escaped(family.help)}", f"# TYPE {family.name} {family.kind}")
        for value_of_label, value in family.samples.items():
            labels = f'{{{family.label}="{_quoted(value_of_label)}"}}' if family.label else ""
            lines.append(f"{family.name}{labels} {value}")
    return "\n".join(lines) + "\n"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n")


def _quoted(text: str) -> str:
    return _escaped(text).replace('"', r"\"")
