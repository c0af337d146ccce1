"""Seed inputs for the fuzz targets: captured traffic, and files written by earlier versions."""

import json
from collections.abc import Iterator
from pathlib import Path

TESTS = Path(__file__).parents[1]


def recorded(*names: str) -> list[bytes]:
    """Return all byte strings in the named test vector files."""
    return [
        data for name in names for data in _bytes_in(json.loads((TESTS / f"vectors/{name}.json").read_text()))
    ]


def stored(*patterns: str) -> list[bytes]:
    """Return the contents of the files in tests/compat/files that match `patterns`."""
    return [
        path.read_bytes() for pattern in patterns for path in sorted((TESTS / "compat/files").glob(pattern))
    ]


def _bytes_in(value: object, key: str = "") -> Iterator[bytes]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from _bytes_in(inner, name)
    elif isinstance(value, list):
        for inner in value:
            yield from _bytes_in(inner, key)
    elif isinstance(value, str) and "hex" in key and len(value) % 2 == 0:
        yield bytes.fromhex(value)
