"""Declares a key of the tables below ``[lb]``.

Each field of a table has a `Key` in its annotation, from which its variable, its validation and the checks
that it takes effect are derived. The field's docstring is its row in the manual, and may end in "Default: …".
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from msgspec import Struct

from gossip.settings.setting import Setting, settings_of


class Key(Setting, frozen=True):
    """The declaration of a field. It needs no `help`, because it has no flag."""

    help: str = ""
    check: Callable[[str, Any], object] | None = None  # gets the name and the value; raises ConfigError
    is_file_only: bool = False  # has no variable, because no separator could split its entries
    is_derived: bool = False  # gossip-lb computes the value, so the operator may never have set it
    is_only_in_lb: bool = False  # comes from ``[lb]``, and is rejected in ``[lb.haproxy]``
    needs_http: bool = False
    printed_by: str = ""  # the template variable that contains the key's lines, if gossip-lb builds them
    is_essential: bool = False  # a template must print this general key, as it must every key of a backend
    works_in_any_file: bool = False  # also takes effect in a user-managed haproxy.cfg
    is_imported: bool = False  # a take-over reads the value from the HAProxy line with the key's name
    replaces: str = ""  # the start of a line that a take-over carries over unless this key is set


@cache
def keys_of(table: type[Struct]) -> Mapping[str, Key]:
    """Return the declaration of each field of `table`."""
    return {name: item.setting for name, item in settings_of(table).items() if isinstance(item.setting, Key)}


def changed_keys_of(table: Struct) -> Mapping[str, Key]:
    """Return the declarations of the fields of `table` that differ from their defaults."""
    items, keys = settings_of(type(table)), keys_of(type(table))
    return {name: key for name, key in keys.items() if getattr(table, name) != items[name].default}


def check_values(table: Struct) -> None:
    """Run the `check` of each key that is set in `table`. The first invalid value raises ConfigError."""
    for name, key in changed_keys_of(table).items():
        if key.check is not None:
            key.check(name, getattr(table, name))
