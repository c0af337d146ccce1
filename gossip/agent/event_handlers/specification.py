"""Parses event handler specifications of the form ``[FILTER=]SCRIPT`` (docs/protocol section 7)."""

import re

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.ipc.events import EVERYTHING, KINDS, EventFilter


class EventHandler(Struct, frozen=True):
    """A script, and one element of its filter. The script runs for every event that matches the element."""

    text: str  # the element, such as "user:deploy"
    wanted: EventFilter
    script: str
    specification: str  # the whole ``[FILTER=]SCRIPT``, which the elements of a filter share


def parse_handlers(specification: str) -> list[EventHandler]:
    """Parse ``[FILTER=]SCRIPT``. As in Serf, each element of the filter becomes a separate handler.

    Raises:
        ConfigError: the filter has an unknown event kind, or there is no script.
    """
    before, equals, after = specification.partition("=")
    text, script = (before, after) if equals else (EVERYTHING, before)
    # Given just "*", a shell would run the first file in the directory.
    if not script.strip() or (not equals and script.strip() in KINDS):
        raise ConfigError(f"event handler {specification!r} has no script: write [FILTER=]SCRIPT")
    elements = [_normalize(element) for element in text.split(",") if element.strip()] or [EVERYTHING]
    try:
        handlers = [
            EventHandler(element, EventFilter.parse(element), script, specification) for element in elements
        ]
    except ValueError as error:
        raise ConfigError(
            f"event handler {specification!r}: {error}{_advice(specification, elements)}"
        ) from None
    if equals and _is_kind(re.split("[,=:]", script, maxsplit=1)[0]) and "=" in script:
        raise ConfigError(f"event handler {specification!r} has two filters: write [FILTER=]SCRIPT")
    return handlers


def _normalize(element: str) -> str:
    """Return a filter element without surrounding whitespace, and with its event kind in lower case."""
    kind, colon, name = element.strip().partition(":")
    return kind.strip().lower() + colon + name


def _is_kind(word: str) -> bool:
    return word.strip().lower() in KINDS - {EVERYTHING}


def _advice(specification: str, elements: list[str]) -> str:
    """Return advice for an invalid filter, which may really be the start of a script that contains "="."""
    from difflib import get_close_matches  # only for errors

    kinds = ", ".join(sorted(KINDS))
    if any(get_close_matches(element.partition(":")[0], KINDS, n=1) for element in elements):
        return f" (expected {kinds})"
    return f"; a script with '=' needs a filter before it, such as *={specification}"
