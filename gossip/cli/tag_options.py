"""Parses tags given as ``KEY=VALUE`` flags."""

from collections.abc import Iterable

import click


def parse_tags(texts: Iterable[str]) -> dict[str, str]:
    """Split each text at its first ``=``. If a key is repeated, the last value wins.

    Raises:
        click.UsageError: a text has no ``=`` or an empty key.
    """
    tags: dict[str, str] = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not key or not equals:
            raise click.UsageError(f"invalid tag {text!r}: expected KEY=VALUE", click.get_current_context())
        tags[key] = value
    return tags
