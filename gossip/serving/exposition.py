"""The Prometheus text format, version 0.0.4.

The official client library is not used, because it would add 3 MB, a tenth of an agent's memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Value = int | float


class Family(NamedTuple):
    """One metric. `samples` is keyed by label value, and a metric without a label uses the key "".

    A metric with several labels has tuples as its `label` and as its keys.
    """

    name: str
    kind: str  # counter, gauge or summary
    help: str
    samples: Mapping[str, Value] | Mapping[tuple[str, ...], Value]
    label: str | tuple[str, ...] = ""


def single(name: str, kind: str, text: str, value: Value) -> Family:
    """Return a metric without a label."""
    return Family(name, kind, text, {"": value})


def expose(families: Iterable[Family]) -> str:
    """Return the text that Prometheus reads."""
    lines: list[str] = []
    for family in families:
        lines += (f"# HELP {family.name} {_escaped(family.help)}", f"# TYPE {family.name} {family.kind}")
        lines += (
            f"{family.name}{_labels(family.label, key)} {value}" for key, value in family.samples.items()
        )
    return "\n".join(lines) + "\n"


def _labels(label: str | tuple[str, ...], key: str | tuple[str, ...]) -> str:
    if not label:
        return ""
    names, values = ((each,) if isinstance(each, str) else each for each in (label, key))
    pairs = (f'{name}="{_quoted(value)}"' for name, value in zip(names, values, strict=True))
    return f"{{{','.join(pairs)}}}"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n")


def _quoted(text: str) -> str:
    return _escaped(text).replace('"', r"\"")
