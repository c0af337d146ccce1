"""Writes plain values as TOML, which the standard library can only read.

Scalars are written before tables and arrays of tables, so that general settings come first.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from math import isfinite

Value = object
"""A string, number or boolean, or a list or mapping of these."""


def toml_text(table: Mapping[str, Value]) -> str:
    """Return `table` as a TOML document.

    Raises:
        ValueError: it holds a value that TOML cannot express.
    """
    return "\n".join(_lines(table, "")).strip() + "\n"


def _lines(table: Mapping[str, Value], path: str) -> list[str]:
    nested = {key: value for key, value in table.items() if isinstance(value, Mapping) or _is_tables(value)}
    lines = [f"{_key(key)} = {inline_text(value)}" for key, value in table.items() if key not in nested]
    for key, value in nested.items():
        name = f"{path}{_key(key)}"
        if isinstance(value, Mapping):
            lines += ["", f"[{name}]", *_lines(value, f"{name}.")]
        else:
            assert isinstance(value, list | tuple)
            for element in value:
                lines += ["", f"[[{name}]]"]
                lines += [f"{_key(inner)} = {inline_text(each)}" for inner, each in element.items()]
    return lines


def _is_tables(value: Value) -> bool:
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(v, Mapping) for v in value)


def inline_text(value: Value) -> str:
    """Return `value` as an inline TOML value, as on the right of an equals sign.

    Raises:
        ValueError: TOML cannot express the value.
    """
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return _quoted(value)
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float) and isfinite(value):
        return repr(value)
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(inline_text, value)) + "]"
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_key(key)} = {inline_text(each)}" for key, each in value.items()) + " }"
    raise ValueError(f"cannot write {value!r} as TOML")


def _key(key: str) -> str:
    return key if key.replace("-", "_").isidentifier() and key.isascii() else _quoted(key)


def _quoted(text: str) -> str:
    # JSON's escapes are TOML's, except that TOML also requires the delete character to be escaped.
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
