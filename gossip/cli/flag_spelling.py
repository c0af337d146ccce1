"""Go's spelling of flags (docs/protocol 8.1). Both parsers use this module, so it must not import click."""


def long_flag(arg: str) -> str:
    """Turn ``-name`` into ``--name``. One-letter flags and flags with two dashes are unchanged."""
    return f"-{arg}" if len(arg) > 2 and arg[1] != "-" else arg
