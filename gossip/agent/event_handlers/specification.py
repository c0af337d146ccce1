"""The specification of an event handler: ``[FILTER=]SCRIPT`` (docs/protocol section 7)."""

import re

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.ipc.events import EVERYTHING, KINDS, EventFilter


class EventHandler(Struct, frozen=True):
    """One element of a specification: the script runs for every event that the filter admits."""

    text: str  # the element, such as "user:deploy"
    wanted: EventFilter
    script: str


def parse_handlers(specification: str) -> list[EventHandler]:
    """Read ``[FILTER=]SCRIPT``; each element of the filter makes a separate handler, as in Serf.

    Raises:
        ConfigError: the filter has an unknown kind of event, or there is no script.
    """
    before, equals, after = specification.partition("=")
    text, script = (before, after) if equals else (EVERYTHING, before)
    if not script.strip() or (
        not equals and script.strip() in KINDS
    ):  # a shell would run the first file for *
        raise ConfigError(f"event handler {specification!r} has no script: write [FILTER=]SCRIPT")
    elements = [_as_meant(element) for element in text.split(",") if element.strip()] or [EVERYTHING]
    try:
        handlers = [EventHandler(element, EventFilter.parse(element), script) for element in elements]
    except ValueError as error:
        raise ConfigError(
            f"event handler {specification!r}: {error}{_advice(specification, elements)}"
        ) from None
    if equals and _is_kind(re.split("[,=:]", script, maxsplit=1)[0]) and "=" in script:
        raise ConfigError(f"event handler {specification!r} has two filters: write [FILTER=]SCRIPT")
    return handlers


def _as_meant(element: str) -> str:
    """Return an element of a filter without blanks around it, its kind in small letters."""
    kind, colon, name = element.strip().partition(":")
    return kind.strip().lower() + colon + name


def _is_kind(word: str) -> bool:
    return word.strip().lower() in KINDS - {EVERYTHING}


def _advice(specification: str, elements: list[str]) -> str:
    """Return what to do about a wrong filter, which may be the beginning of a script."""
    from difflib import get_close_matches  # only for errors

    kinds = ", ".join(sorted(KINDS))
    if any(get_close_matches(element.partition(":")[0], KINDS, n=1) for element in elements):
        return f" (expected {kinds})"
    return f"; a script with '=' needs a filter before it, such as *={specification}"
