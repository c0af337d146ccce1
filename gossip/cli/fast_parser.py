"""Reads the usual command lines of ``gossip agent`` without click, which an agent would carry all its life.

What is unusual goes to `gossip.cli.commands.agent`: a request for help, or a mistake.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from gossip.agent.config.settings import AgentConfig
from gossip.cli.flag_spelling import long_flag
from gossip.settings.setting import settings_of

CONFIG_FILES = ("--config-file", "--config-dir")


class Takes(Enum):
    """What a flag takes."""

    NOTHING = auto()
    """It switches something on."""
    NOTHING_OFF = auto()
    """It switches something off."""
    TEXT = auto()
    TEXTS = auto()
    """A text, and one more each time it is repeated."""


class Given(NamedTuple):
    """What a command line gives: the values of settings, and configuration files."""

    flags: Mapping[str, object]
    config_files: tuple[Path, ...]


def read_flags(words: Sequence[str]) -> Given | None:
    """Return what `words` give; None if it takes the complete parser to tell."""
    known = _known_flags()
    single: dict[str, object] = {}
    repeated: dict[str, tuple[str, ...]] = {}
    rest = iter(words)
    for word in rest:
        flag, equals, text = long_flag(word).partition("=")
        if flag not in known:
            return None
        name, takes = known[flag]
        if takes in (Takes.NOTHING, Takes.NOTHING_OFF):
            if equals:
                return None
            single[name] = takes is Takes.NOTHING
            continue
        value = text if equals else next(rest, None)
        if value is None:
            return None
        if takes is Takes.TEXT:
            single[name] = value
        else:
            repeated[name] = (*repeated.get(name, ()), value)
    files = repeated.pop("config_files", ())
    return Given(single | repeated, tuple(map(Path, files)))


def _known_flags() -> dict[str, tuple[str, Takes]]:
    """Return the setting of each flag, and what the flag takes."""
    known = dict.fromkeys(CONFIG_FILES, ("config_files", Takes.TEXTS))
    for name, item in settings_of(AgentConfig).items():
        flag = item.setting.flag
        if item.is_switch:
            known |= {flag: (name, Takes.NOTHING), item.off_flag: (name, Takes.NOTHING_OFF)}
        else:
            known[flag] = name, Takes.TEXTS if item.is_repeatable else Takes.TEXT
    known.pop("", None)
    return known
