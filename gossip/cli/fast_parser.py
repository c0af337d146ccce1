"""Parses ordinary ``gossip agent`` command lines without click, which would stay in the agent's memory.

Anything else, such as ``--help`` or an invalid flag, is left to `gossip.cli.commands.agent`.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from gossip.agent.config.settings import AgentConfig
from gossip.cli.flag_spelling import long_flag
from gossip.settings.setting import settings_of

CONFIG_FILES = ("--config-file", "--config-dir")


class FlagKind(Enum):
    """Whether a flag is a switch or takes a value."""

    SWITCH_ON = auto()
    SWITCH_OFF = auto()
    VALUE = auto()
    REPEATED_VALUE = auto()
    """Each repetition of the flag adds a value."""


class Given(NamedTuple):
    """The setting values and configuration files from a command line."""

    flags: Mapping[str, object]
    config_files: tuple[Path, ...]


def read_flags(args: Sequence[str]) -> Given | None:
    """Parse `args`. Return None if they need the full parser."""
    known = _known_flags()
    single: dict[str, object] = {}
    repeated: dict[str, tuple[str, ...]] = {}
    rest = iter(args)
    for arg in rest:
        flag, equals, text = long_flag(arg).partition("=")
        if flag not in known:
            return None
        name, kind = known[flag]
        if kind in (FlagKind.SWITCH_ON, FlagKind.SWITCH_OFF):
            if equals:
                return None
            single[name] = kind is FlagKind.SWITCH_ON
            continue
        value = text if equals else next(rest, None)
        if value is None:
            return None
        if kind is FlagKind.VALUE:
            single[name] = value
        else:
            repeated[name] = (*repeated.get(name, ()), value)
    files = repeated.pop("config_files", ())
    return Given(single | repeated, tuple(map(Path, files)))


def _known_flags() -> dict[str, tuple[str, FlagKind]]:
    """Return the setting name and the kind of each flag."""
    known = dict.fromkeys(CONFIG_FILES, ("config_files", FlagKind.REPEATED_VALUE))
    for name, item in settings_of(AgentConfig).items():
        flag = item.setting.flag
        if item.is_switch:
            known |= {flag: (name, FlagKind.SWITCH_ON), item.off_flag: (name, FlagKind.SWITCH_OFF)}
        else:
            known[flag] = name, FlagKind.REPEATED_VALUE if item.is_repeatable else FlagKind.VALUE
    known.pop("", None)
    return known
