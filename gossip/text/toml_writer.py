"""Formats a value as TOML on one line, so that ``--print-config`` can add a comment or comment it out."""

import tomli_w


def inline_text(value: object) -> str:
    """Return `value` as on the right of an equals sign. Raise TypeError if TOML cannot express it."""
    # Inside nested arrays, the library writes tables inline. It breaks lines only around an array's items.
    text = tomli_w.dumps({"value": [[value]]}, indent=0)
    line = text.replace("[\n", "[").replace(",\n]", "]").replace(",\n", ", ")
    return line.removeprefix("value = [[").removesuffix("]]\n")
