"""The environment variables for the keys of the tables below ``[lb]``.

They are ``GOSSIP_LB_KEY`` for ``[lb.haproxy]``, ``GOSSIP_LB_HTTPS_KEY`` for ``[lb.https]``, and
``GOSSIP_LB_BACKEND_NAME_KEY`` for ``[lb.backend.NAME]``.

A variable replaces one key of the file's table. The table is validated afterwards, as a whole, because one
key may need another. A backend's name cannot be derived from a variable, which has no lower case, ``-`` or
``.``. So the variables are derived from the names of the site's backends.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache
from types import UnionType
from typing import NamedTuple, get_args, get_type_hints

from msgspec import Struct

from gossip.agent.config.cross_checks import FOREIGN_VARIABLE
from gossip.errors import ConfigError
from gossip.settings.conversion import convert, is_unset
from gossip.settings.lenient import bare
from gossip.settings.setting import Declared, settings_of
from gossip.settings.source import Source, environment_source, foreign_variables
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.https import HttpsSettings
from lb.haproxy.render.render_config import RENDER_ONLY, RenderConfig
from lb.haproxy.render.table_key import keys_of
from lb.settings.config import REMOVED_SETTINGS, LbConfig
from lb.settings.locations import ENVIRONMENT_PREFIX

_BACKEND_PREFIX = f"{ENVIRONMENT_PREFIX}BACKEND_"
_REMOVED_VARIABLES = {ENVIRONMENT_PREFIX + key.upper(): text for key, text in REMOVED_SETTINGS.items()}
_PASSWORD = re.compile("basic_?auth", re.IGNORECASE)


class TableKey(NamedTuple):
    """A key of a table. `path` leads from ``[lb]`` to the key, and `item` is named after the variable."""

    path: tuple[str, ...]
    item: Declared
    is_file_only: bool

    @property
    def variable(self) -> str:
        """The name of the environment variable."""
        return ENVIRONMENT_PREFIX + self.item.name.upper()


def table_keys(backends: Iterable[str]) -> list[TableKey]:
    """Return the keys of all tables, for a site with `backends`. A key that ``[lb]`` also has is left out."""
    taken = {*settings_of(LbConfig), *RENDER_ONLY}
    keys = [key for key in _keys_of(RenderConfig, ("haproxy",), "") if key.item.name not in taken]
    keys += _keys_of(HttpsSettings, ("https",), "https_")
    for name in backends:
        keys += _keys_of(BackendSettings, ("backend", name), f"backend_{_as_variable(name).lower()}_")
    return keys


def _as_variable(text: str) -> str:
    return text.upper().replace("-", "_").replace(".", "_")


def _keys_of(kind: type[Struct], table: tuple[str, ...], prefix: str) -> Iterator[TableKey]:
    for name, key in keys_of(kind).items():
        item = Declared(prefix + name, _value_types(kind)[name], None, key)
        yield TableKey((*table, name), item, key.is_file_only)


@cache
def _value_types(kind: type[Struct]) -> Mapping[str, object]:
    """Return the type into which the text for each key of `kind` is converted."""
    types = {}
    for key, hint in get_type_hints(kind).items():
        options = get_args(hint) if isinstance(hint, UnionType) else (hint,)
        types[key] = str if str in options else options[0]
    return types


def is_backend_variable(name: str) -> bool:
    """Return whether the variable `name` has the form ``GOSSIP_LB_BACKEND_NAME_KEY``, for any backend."""
    endings = tuple(f"_{key.upper()}" for key in _value_types(BackendSettings))
    return bare(name).startswith(_BACKEND_PREFIX) and bare(name).endswith(endings)


def read_variables(environ: Mapping[str, str], backends: Collection[str]) -> Source:
    """Return what `environ` sets in ``[lb]`` and in its tables, for a site with `backends`.

    Raises:
        ConfigError: a variable is misspelt or has been removed, or a password would be ignored.
    """
    ignored = _ignored_variables(environ, backends)
    usable = {name: value for name, value in environ.items() if name not in ignored}
    in_tables = [key.item for key in table_keys(backends)]
    source = environment_source(LbConfig, usable, ENVIRONMENT_PREFIX, extra=in_tables)
    for name, warning in unused_variables(environ, backends).items():
        if environ.get(name) == "":
            continue
        if name in _REMOVED_VARIABLES:
            raise ConfigError(warning)
        if _PASSWORD.search(name):
            raise ConfigError(f"{warning} (a password needs {_BACKEND_PREFIX}NAME_BASIC_AUTH)")
    return source


def unused_variables(environ: Mapping[str, str], backends: Collection[str]) -> dict[str, str]:
    """Return a warning for each ``GOSSIP_LB_`` variable that sets nothing, by variable."""
    ignored = _ignored_variables(environ, backends)
    others = {name: value for name, value in environ.items() if name not in ignored}
    in_tables = [key.item for key in table_keys(backends)]
    unknown = foreign_variables(LbConfig, others, ENVIRONMENT_PREFIX, extra=in_tables)
    return {name: FOREIGN_VARIABLE.format(name) for name in unknown} | ignored


def _ignored_variables(environ: Mapping[str, str], backends: Collection[str]) -> dict[str, str]:
    """Return a warning for each variable that is spelt correctly but cannot set anything, by variable.

    For example, a backend's variables may stay in the environment after its last route has been removed.
    """
    keys = table_keys(backends)
    reasons = {name: _why_ignored(bare(name), keys, backends) for name in environ}
    return {name: f"environment variable {bare(name)} {reason}" for name, reason in reasons.items() if reason}


def _why_ignored(variable: str, keys: Iterable[TableKey], backends: Collection[str]) -> str | None:
    if not variable.startswith(ENVIRONMENT_PREFIX):
        return None
    if variable in _REMOVED_VARIABLES:
        return _REMOVED_VARIABLES[variable]
    named = [key for key in keys if key.variable == _as_variable(variable)]
    if len(named) > 1:
        return (
            f"sets nothing, because it fits the backends {' and '.join(key.path[1] for key in named)}: "
            "rename one of them, or use [lb.backend.NAME] in the settings file"
        )
    if named and named[0].is_file_only:
        *table, name = named[0].path
        return f"sets nothing: set {name} in [lb.{'.'.join(table)}]"
    if not named and is_backend_variable(variable):
        return (
            f"sets nothing, because it names no backend: use one of {', '.join(backends)} "
            f"as NAME in {_BACKEND_PREFIX}NAME_KEY, or add the backend to the routes or to backends"
        )
    return None


def with_table_variables(file: Source, environment: Source, keys: Iterable[TableKey]) -> Source:
    """Return the settings of `file`, with the `keys` of its tables replaced by those that `environment` has.

    Raises:
        ConfigError: a variable's value has the wrong type.
    """
    values = dict(file.values)
    origins = {name: [file.where(name)] for name in values}
    for key in keys:
        item = key.item
        text = environment.values.get(item.name, "")
        if key.is_file_only or is_unset(item, text):
            continue
        origin = environment.where(item.name)
        try:
            value = convert(item, text, is_text=True)
        except ValueError as error:
            raise ConfigError(f"{origin}: {error}") from None
        table, *inside = key.path
        values[table] = _with_entry(values.get(table, {}), inside, value)
        origins.setdefault(table, []).append(origin)
    return Source(values, lambda name: ", ".join(origins[name]))


def _with_entry(table: object, path: list[str], value: object) -> object:
    """Return `table` with `value` at `path`. What is not a table stays as it is, and is rejected later."""
    if not path:
        return list(value) if isinstance(value, tuple) else value
    if not isinstance(table, dict):
        return table
    key, *rest = path
    return table | {key: _with_entry(table.get(key, {}), rest, value)}
