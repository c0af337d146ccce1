"""Formats the commands that we print for the user to run."""

import shlex


def command_line(*words: object) -> str:
    """Return `words` as a shell command in which each word stays one argument.

    Other members choose their own names and tags, so a printed command must never contain them unquoted.
    """
    return shlex.join(map(str, words))


def operands(*words: str) -> tuple[str, ...]:
    """Return a command's last arguments, after ``--`` if one of them would be taken for a flag."""
    return ("--", *words) if any(word.startswith("-") for word in words) else words
