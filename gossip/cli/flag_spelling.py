"""How Go's flag package spells flags, for both parsers (docs/protocol 8.1). Knows no click."""


def long_flag(word: str) -> str:
    """Return a flag of more than one letter with two dashes."""
    return f"-{word}" if len(word) > 2 and word[1] != "-" else word
