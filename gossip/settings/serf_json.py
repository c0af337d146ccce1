"""Read Serf's JSON configuration files without any change to them (docs/protocol 8.2).

A file is an object with Serf's keys, which are case-insensitive. As in Serf, an empty string, zero, false and
null count as not set, so a later file cannot undo an earlier file. Only `enable_compression` can be set to
false. A tag whose value is null is empty.
"""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.json_text import parse_json
from gossip.settings.setting import Declared, settings_of
from gossip.settings.source import Source
from gossip.settings.unsupported import ABSENT_KEYS

_IGNORED_KEYS = ("syslog_facility",)
"""Keys that only modify an unsupported key, and therefore have no effect."""


def serf_source(kind: type[Struct], path: Path, text: str) -> Source:
    """Return the source for the Serf file at `path` with the content `text`.

    Raises:
        ConfigError: the text is not a JSON object, or has an unknown or unsupported key.
    """
    by_key = {item.serf_key: item for item in settings_of(kind).values() if item.serf_key}
    values: dict[str, object] = {}
    keys_as_written: dict[str, str] = {}
    for key, value in _flatten(path, _parse(path, text), by_key):
        known = key.lower()
        if known not in by_key:
            if known in _IGNORED_KEYS or (known in ABSENT_KEYS and not value):
                continue
            raise ConfigError(f"{path}: {_key_error(key)}")
        item = by_key[known]
        if is_set_in_serf(item, value):
            values[item.name] = _translate(item, value)
            keys_as_written[item.name] = key
    return Source(values, lambda name: f"{path}: {keys_as_written[name]}")


def _flatten(
    path: Path, content: Mapping[str, object], known: Collection[str]
) -> Iterator[tuple[str, object]]:
    """Yield keys and values; a key inside a nested object is yielded as ``outer.inner``."""
    for key, value in content.items():
        is_nested = any(name.startswith(f"{key.lower()}.") for name in known)
        if not is_nested:
            yield key, value
        elif isinstance(value, dict):
            yield from ((f"{key}.{inner}", entry) for inner, entry in value.items())
        elif value:
            raise ConfigError(f"{path}: {key}: expected an object in braces, got {value!r}")


def is_set_in_serf(item: Declared, value: object) -> bool:
    """Return whether Serf uses `value`; it treats an empty, zero or false value as not set."""
    if value is False and item.setting.serf_opposite:
        return True
    return bool(value) and not (item.is_duration and value in ("0", "0s"))


def _translate(item: Declared, value: object) -> object:
    if item.setting.serf_opposite and isinstance(value, bool):
        return not value
    if item.is_number and isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, dict):
        return {key: "" if entry is None else entry for key, entry in value.items()}
    return value


def _key_error(key: str) -> str:
    if advice := ABSENT_KEYS.get(key.lower()):
        return f"{key} is left out on purpose: {advice}"
    return f"unknown key {key!r}: Serf has no such key (put settings that Serf lacks into a TOML file)"


def _parse(path: Path, text: str) -> Mapping[str, object]:
    content = parse_json(text, str(path))
    if not isinstance(content, dict):
        raise ConfigError(f"{path} is not a configuration: expected an object in braces")
    return content
