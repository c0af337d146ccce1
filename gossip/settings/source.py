"""Read raw values from the sources of settings: TOML files, variables, flags and keyword arguments.

A source finds values, assigns them to settings and records their origin. `gossip.settings.conversion` parses
and validates the values.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from os import PathLike, fspath
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.conversion import convert, is_unset
from gossip.settings.lenient import bare, has_comment
from gossip.settings.locations import FILE_VARIABLES
from gossip.settings.setting import Declared, Words, settings_of
from gossip.settings.unsupported import ABSENT_KEYS
from gossip.system.safe_read import parse_toml

_SERVICE_LINK = re.compile(
    r"_SERVICE_(HOST|PORT(_\w+)?)$|_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$|_ENV_"
)
"""Matches the variables that Kubernetes and Docker links set in containers for each service."""
_NUMBER = re.compile(r"-?[0-9]{1,18}")
_MIN_SIMILARITY = 0.8
"""How similar, from 0 to 1, an unknown variable must be to a known variable to count as a typo."""
_MIN_TYPO_LENGTH = 4
"""Shorter names are not compared for typos: GOSSIP_BIN and GOSSIP_LB_LOGS are more likely paths."""


class Source(NamedTuple):
    """The values that one source sets.

    `where` returns the origin of a setting, such as its flag, for the start of an error message. If `is_text`
    is true, the values are strings from which numbers, booleans and lists must still be parsed.
    """

    values: Mapping[str, object]
    where: Callable[[str], str]
    is_text: bool = False


def flag_source(kind: type[Struct], given: Mapping[str, object]) -> Source:
    """Return the source for flags: `given` has values by setting, None or an empty tuple if not given.

    Raises:
        ConfigError: `given` has an unknown setting.
    """
    declared = settings_of(kind)
    return Source(_python_values(kind, given), lambda name: declared[name].setting.flag or name, is_text=True)


def keyword_sources(kind: type[Struct], given: Mapping[str, object]) -> list[Source]:
    """Return the sources for a program's keyword arguments.

    A value that has its setting's type is taken as in a file. Text for a setting of another type, such as a
    string for a list or ``KEY=VALUE`` strings for a table, is parsed as on the command line.
    """
    typed: dict[str, object] = {}
    texts: dict[str, object] = {}
    for name, value in _python_values(kind, given).items():
        item = settings_of(kind)[name]
        if item.kind is not str and isinstance(value, str):
            texts[name] = value
        elif item.is_map and isinstance(value, list | tuple):
            texts[name] = list(value)
        else:
            typed[name] = value
    return [Source(typed, str), Source(texts, str, is_text=True)]


def _python_values(kind: type[Struct], given: Mapping[str, object]) -> dict[str, object]:
    """Return the values in `given` that are set, with paths as strings and mappings as tables."""
    declared = settings_of(kind)
    values = {}
    for name, value in given.items():
        if value is None or value == ():
            continue
        if name not in declared:
            raise ConfigError(unknown_key(str(name), declared))
        values[name] = value
        if isinstance(value, PathLike):
            values[name] = fspath(value)
        elif isinstance(value, Mapping):
            values[name] = _coerce(declared[name], dict(value))
    return values


def environment_source(
    kind: type[Struct],
    environ: Mapping[str, str],
    prefix: str,
    other_prefixes: tuple[str, ...] = (),
    extra: Collection[Declared] = (),
) -> Source:
    """Return the source for variables: `prefix` and a key of the setting in upper case.

    `extra` are further settings that have variables, but are not fields of `kind`.

    Raises:
        ConfigError: an unknown variable looks like a typo of a known variable, or two variables of one
            setting have different values.
    """
    variables = _variables(kind, prefix, extra)
    for name in foreign_variables(kind, environ, prefix, other_prefixes, extra):
        if intended := _intended_variable(name, variables, prefix):
            raise ConfigError(f"environment variable {name} sets nothing (did you mean {intended}?)")
    given = {name: value for spelling, value in environ.items() if (name := bare(spelling)) in variables}
    for variable, value in given.items():
        if variables[variable].setting.words is Words.COMMAS and has_comment(value):
            raise ConfigError(
                f"environment variable {variable} ends in a comment, which docker makes part of the value: "
                "move the comment to its own line, or put the value in quotes"
            )
    return _source_by_name(given, variables, "environment variable ", is_text=True)


def _source_by_name(
    given: Mapping[str, object], settings: Mapping[str, Declared], origin: str, *, is_text: bool = False
) -> Source:
    """Return the source for values that are `given` by key or by variable. `settings` has the same keys.

    `origin` followed by the key or variable says where a value was found.

    Raises:
        ConfigError: two names of one setting have different values.
    """
    used: dict[str, str] = {}
    for key in sorted(given):
        item = settings[key]
        earlier = used.get(item.name)
        if earlier is None or is_unset(item, given[earlier]):
            used[item.name] = key
        elif not is_unset(item, given[key]) and given[key] != given[earlier]:
            raise ConfigError(
                f"{origin}{earlier} is the same setting as {key}, but has a different value: "
                "remove one of them, or make it empty"
            )
    values = {name: given[key] for name, key in used.items()}
    return Source(values, lambda name: origin + used[name], is_text)


def foreign_variables(
    kind: type[Struct],
    environ: Mapping[str, str],
    prefix: str,
    other_prefixes: tuple[str, ...] = (),
    extra: Collection[Declared] = (),
) -> list[str]:
    """Return the variables that have `prefix` but set nothing. They may belong to another program."""
    variables = _variables(kind, prefix, extra)
    prefixed = [name for given in environ if (name := bare(given)).upper().startswith(prefix)]
    return [
        name
        for name in sorted(set(prefixed))
        if name not in variables
        and name not in FILE_VARIABLES
        and not name.upper().startswith(other_prefixes)
        and not _SERVICE_LINK.search(name)  # an orchestrator sets these for a service
    ]


def _variables(kind: type[Struct], prefix: str, extra: Iterable[Declared]) -> dict[str, Declared]:
    """Return each variable with its setting."""
    items = (*extra, *settings_of(kind).values())
    return {variable: item for item in items for variable in item.variables(prefix)}


def _intended_variable(name: str, variables: Mapping[str, Declared], prefix: str) -> str:
    """Return the variable that `name` misspells; "" if there is none."""
    import difflib  # only for errors

    suffix = name.upper().replace("-", "_").removeprefix(prefix)
    by_suffix = {known.removeprefix(prefix): item.variables(prefix)[0] for known, item in variables.items()}
    if suffix in by_suffix or len(suffix) < _MIN_TYPO_LENGTH:
        return by_suffix.get(suffix, "")
    candidates = [
        key for key, main in by_suffix.items() if len(main.removeprefix(prefix)) >= _MIN_TYPO_LENGTH
    ]
    close = difflib.get_close_matches(suffix, candidates, n=1, cutoff=_MIN_SIMILARITY)
    return by_suffix[close[0]] if close else ""


def toml_source(kind: type[Struct], path: Path, text: str) -> Source:
    """Return the source for a TOML file with the content `text`.

    Raises:
        ConfigError: the text is not TOML, or has unknown keys.
    """
    return table_source(kind, path, parse_toml(text, str(path)))


def table_source(kind: type[Struct], path: Path, content: Mapping[str, object], table: str = "") -> Source:
    """Return the source for `content`, which is the top level or the table `table` of a TOML file.

    Raises:
        ConfigError: `content` has unknown keys, or two keys of one setting with different values.
    """
    prefix = f"{table}." if table else ""
    inside = f" in [{table}]" if table else ""
    settings = {}
    for key, value in content.items():
        item = setting_of_key(kind, key, value)
        if item is None:
            raise ConfigError(f"{path}: {unknown_key(key, settings_of(kind), inside)}")
        if isinstance(value, dict):
            _check_table(kind, path, item, f"{prefix}{key}", value)
        settings[key] = item
    given = {key: _coerce_key(settings[key], key, value) for key, value in content.items()}
    return _source_by_name(given, settings, f"{path}: {prefix}")


def setting_of_key(kind: type[Struct], key: str, value: object) -> Declared | None:
    """Return the setting that ``key = value`` sets in a TOML file, or None if the key is unknown.

    If a flag has the name of a table, as ``--backend`` and ``[lb.backend.NAME]`` do, the value decides.
    """
    named = [item for item in settings_of(kind).values() if key in item.keys]
    fitting = [item for item in named if item.setting.is_table == isinstance(value, dict)]
    return next(iter(fitting or named), None)


def _coerce_key(item: Declared, key: str, value: object) -> object:
    """Like `_coerce`. Under the name of a repeatable flag, one string stands for a list of that string."""
    if key != item.name and item.is_list and isinstance(value, str):
        return [value]
    return _coerce(item, value)


def _coerce(item: Declared, value: object) -> object:
    """Return a TOML `value` in the type of the setting, if only its quotes are missing or superfluous."""
    if isinstance(value, dict) and item.is_map:
        return {key: str(entry) if type(entry) is int else entry for key, entry in value.items()}
    if isinstance(value, str) and item.is_switch:
        return {"true": True, "false": False}.get(value, value)
    if isinstance(value, str) and item.is_number and _NUMBER.fullmatch(value):
        return int(value)
    return value


def unknown_key(key: str, known: Iterable[str], inside: str = "") -> str:
    """Return the error for an unknown key; `inside` is its location."""
    if advice := ABSENT_KEYS.get(key):
        return f"{key} is left out on purpose: {advice}"
    return f"unknown key {key!r}{inside}{_suggestion(key, known)}"


def _check_table(
    kind: type[Struct], path: Path, item: Declared, table: str, content: Mapping[str, object]
) -> None:
    """Reject settings that became entries of `table` because they were appended below its header.

    Below ``[tags]``, even the encryption key would be sent to every member. Only `role` is a common tag.
    """
    declared = settings_of(kind)
    own_keys = getattr(item.kind, "__struct_fields__", ("role",))
    for key, value in content.items():
        setting = "" if key in own_keys else as_setting(kind, key)
        # A table has its own header, so it cannot be misplaced.
        if not setting or declared[setting].setting.is_table or (item.is_map and item.setting.is_table):
            continue
        advice = f"move it above [{table}]"
        if item.setting.allows_setting_names and _is_valid(item, {key: value}):
            if not _may_be_setting(declared[setting], value):
                continue
            advice += f', or, if it is meant as an entry, write {table} = ["{key}=VALUE"]'
        raise ConfigError(f"{path}: {key} is below [{table}], where it does not set {setting}: {advice}")


def _may_be_setting(item: Declared, value: object) -> bool:
    """Return whether `value` could be meant for the setting `item`. A quoted number counts as a number."""
    if isinstance(value, str) and _NUMBER.fullmatch(value):
        value = int(value)
    elif isinstance(value, str) and item.is_list:
        value = [value]
    return item.setting.is_secret or _is_valid(item, value)


def _is_valid(item: Declared, value: object) -> bool:
    try:
        convert(item, value, is_text=False)
    except ValueError:
        return False
    return True


def as_setting(kind: type[Struct], key: str) -> str:
    """Return the setting of `kind` that a user probably means by `key` in a table; "" if there is none.

    The name of a flag counts only for a secret, because names such as `node` and `service` are common tags.
    """
    normalized = key.strip("-").replace("-", "_").lower()
    for name, item in settings_of(kind).items():
        keys = item.keys if item.setting.is_secret else (name,)
        if normalized in (*keys, name.replace("_", "")):
            return name
    return ""


def _suggestion(name: str, known: Iterable[str]) -> str:
    import difflib  # only for errors

    close = difflib.get_close_matches(name, known, n=1)
    return f" (did you mean {close[0]}?)" if close else ""
