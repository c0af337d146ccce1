"""Merge sources into one configuration. Later sources win, and the origin of each value is recorded.

For a setting that is declared with `adds`, lists are appended and tables are merged, as in Serf (serf-wire
8.2). Each source is validated separately, so that an error names the source, the key and the value.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Generic, NamedTuple, TypeVar

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.conversion import convert, is_unset
from gossip.settings.lenient import quoted
from gossip.settings.setting import Declared, settings_of
from gossip.settings.source import Source

C = TypeVar("C", bound=Struct)


class Merged(NamedTuple, Generic[C]):
    """A configuration, and the origins of each setting that a source has set."""

    config: C
    origins: Mapping[str, tuple[str, ...]]


def merge(kind: type[C], sources: Iterable[Source]) -> Merged[C]:
    """Return the configuration of type `kind` that results from `sources`; later sources take priority.

    Raises:
        ConfigError: a value is invalid; one line with its origin and the expected value.
    """
    values: dict[str, object] = {}
    origins: dict[str, tuple[str, ...]] = {}
    for item, value, origin in _assignments(kind, sources):
        values[item.name], is_extended = _combine(item, values.get(item.name), value)
        origins[item.name] = (*(origins[item.name] if is_extended else ()), origin)
    return Merged(kind(**values), origins)


def replacement_warnings(kind: type[Struct], sources: Iterable[Source]) -> Iterator[str]:
    """Yield a warning for each list or table that loses entries because a later source replaces it.

    Raises:
        ConfigError: as for `merge`.
    """
    earlier: dict[str, tuple[Iterable[object], str]] = {}
    for item, value, origin in _assignments(kind, sources):
        if item.is_repeatable and not item.setting.adds and isinstance(value, tuple | dict):
            entries, earlier_origin = earlier.get(item.name, ((), ""))
            if lost := [entry for entry in entries if entry not in value]:
                yield (
                    f"{origin} replaces {earlier_origin}, so {quoted(lost)} is ignored: "
                    f"set {item.name} in only one place"
                )
            earlier[item.name] = value, origin


def _assignments(kind: type[Struct], sources: Iterable[Source]) -> Iterator[tuple[Declared, object, str]]:
    """Yield the setting, the converted value and the origin of everything that `sources` set, in order."""
    for source in sources:
        for name, raw in source.values.items():
            item = settings_of(kind)[name]
            if is_unset(item, raw):
                continue
            try:
                value = convert(item, raw, is_text=source.is_text)
            except ValueError as error:
                raise ConfigError(f"{source.where(name)}: {error}") from None
            yield item, value, source.where(name)


def _combine(item: Declared, earlier: object, value: object) -> tuple[object, bool]:
    """Return the new value of the setting, and whether it extends the `earlier` value."""
    if item.setting.adds:
        if isinstance(earlier, tuple) and isinstance(value, tuple):
            return (*earlier, *value), True
        if isinstance(earlier, dict) and isinstance(value, dict):
            return earlier | value, True
    return value, False
