"""Declare a setting: its meaning, and its name in each source.

The settings of a program are the fields of a Struct. A field gives the name, the type and the default. The
`Setting` in its annotation gives everything else. Flags, variables, file keys, help texts and the settings
reference are all generated from these declarations.
"""

from collections.abc import Callable, Mapping
from enum import Enum
from functools import lru_cache
from types import UnionType
from typing import NamedTuple, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Struct

from gossip.settings.duration import Seconds, duration_text


class Serf(Enum):
    """How ``serf agent`` offers the same setting (docs/protocol 8.1, 8.2)."""

    NOT = "not at all"
    KEY = "as a key of its files"
    FLAG = "as a key and, with one dash, as the same flag"


class Words(Enum):
    """How the items of a list are separated in a single string."""

    COMMAS = "separated by commas"
    LINES = "on separate lines"
    SHELL = "split like a shell command"


class Implied(tuple[str, ...]):
    """The value of a list setting that the user did not set, where setting it would have a further effect."""

    __slots__ = ()


class Setting(Struct, frozen=True):
    """The meaning and the names of a setting. `Declared.keys` are its keys in TOML files."""

    help: str
    flag: str = ""  # such as "--node"; empty if the setting has no flag
    metavar: str = ""
    serf: Serf = Serf.NOT
    off_flag: str = ""  # the flag that turns a switch off; by default the flag with "--no-"
    default: str = ""  # describes the default where the default value does not explain itself
    serf_opposite: str = ""  # Serf's key, if that key has the opposite meaning
    serf_name: str = ""  # Serf's key, if its name differs: lowercase, with a dot before a nested key
    words: Words = Words.COMMAS
    adds: bool = False  # extends the value of earlier sources instead of replacing it
    is_table: bool = False  # has no flag and no variable of its own
    may_be_empty: bool = False  # an empty string is a value; for other settings it means "not set"
    is_secret: bool = False
    is_live: bool = False  # a reload applies it; other settings need a restart
    allows_setting_names: bool = False  # a key of this table may have the name of a setting
    at_least: float | None = None
    at_most: float | None = None
    above: float | None = None
    choices: tuple[str, ...] = ()
    refine: Callable[[str], str] | None = None
    """Returns the canonical spelling of a string, or of each string in a list. Raises ValueError."""
    parse: Callable[[object], object] | None = None
    """Replaces the default conversion: returns the value for any source's raw value. Raises ValueError."""


class Declared(NamedTuple):
    """A setting, with the name, type and default of its field."""

    name: str
    kind: object  # a type as in annotations
    default: object
    setting: Setting

    @property
    def keys(self) -> tuple[str, ...]:
        """The keys in TOML files: the name of the field, and the name of the flag if that differs."""
        flag_key = self.setting.flag.removeprefix("--").replace("-", "_")
        return (self.name,) if flag_key in ("", self.name) else (self.name, flag_key)

    def variables(self, prefix: str) -> tuple[str, ...]:
        """Return the environment variables: `prefix` followed by each key in upper case."""
        return () if self.setting.is_table else tuple(prefix + key.upper() for key in self.keys)

    @property
    def serf_key(self) -> str:
        """The key in Serf's files; empty if Serf lacks the setting."""
        setting = self.setting
        same_key = "" if setting.serf is Serf.NOT else self.name
        return setting.serf_opposite or setting.serf_name or same_key

    @property
    def is_switch(self) -> bool:
        """Whether the setting is a boolean."""
        return self.kind is bool

    @property
    def is_list(self) -> bool:
        """Whether the setting is a list."""
        return get_origin(self.kind) is tuple

    @property
    def is_map(self) -> bool:
        """Whether the setting is a table of keys and values."""
        return get_origin(self.kind) is dict

    @property
    def is_repeatable(self) -> bool:
        """Whether each repetition of the setting's flag adds a value."""
        return self.is_map or (self.is_list and self.setting.words is not Words.SHELL)

    @property
    def is_duration(self) -> bool:
        """Whether the setting is a duration."""
        return self.kind is Seconds

    @property
    def is_number(self) -> bool:
        """Whether the setting is an integer, or an optional integer."""
        return self.kind is int or (isinstance(self.kind, UnionType) and int in get_args(self.kind))

    @property
    def off_flag(self) -> str:
        """The flag that turns the setting off; empty if the setting is not a switch."""
        flag = self.setting.flag
        if not (self.is_switch and flag):
            return ""
        return self.setting.off_flag or f"--no-{flag.removeprefix('--')}"

    @property
    def default_text(self) -> str:
        """The default as shown in help texts; empty if there is nothing to show."""
        if self.setting.default:
            return self.setting.default
        match self.default:
            case bool():
                text = "yes" if self.default else "no"
            case Seconds():
                text = duration_text(self.default)
            case tuple():
                text = ", ".join(map(str, self.default))
            case None | dict() | Struct():
                text = ""
            case _:
                text = str(self.default)
        return text


@lru_cache
def settings_of(kind: type[Struct]) -> Mapping[str, Declared]:
    """Return the settings that the fields of `kind` declare, by name, in their order."""
    hints: Mapping[str, object] = get_type_hints(kind, include_extras=True)
    declared = {}
    for field in msgspec.structs.fields(kind):
        value_type, setting = get_args(hints[field.name])
        assert isinstance(setting, Setting), field.name
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        declared[field.name] = Declared(field.name, value_type, default, setting)
    return declared


def live_settings(kind: type[Struct]) -> tuple[str, ...]:
    """Return the names of the settings that a reload applies."""
    return tuple(name for name, item in settings_of(kind).items() if item.setting.is_live)
