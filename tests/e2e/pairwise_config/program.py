"""Turns settings into what a user would provide: flags, environment variables and files."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import NamedTuple

import tomli_w

from gossip.agent.config.settings import AgentConfig
from gossip.settings.setting import Declared, Words, settings_of
from lb.haproxy.render.renderer import default_template
from lb.settings.config import LbConfig
from tests.e2e.pairwise_config.values import KEY

Settings = Mapping[str, object]
"""Values by program (or table) and name, such as ``agent.bind``."""
PLAIN = """\
defaults
    mode http
    timeout connect 1s
    timeout client 30s
    timeout server 30s
frontend site
    bind :8083
    default_backend {first}
"""


class Command(NamedTuple):
    """A command line and its environment variables."""

    program: str  # the module
    flags: tuple[str, ...]
    lb_flags: tuple[str, ...]
    variables: Mapping[str, str]

    def words(self, command: str, *more: str) -> tuple[str, ...]:
        """Return the argument list that runs `command`."""
        return (sys.executable, "-m", self.program, command, *more)

    def __str__(self) -> str:
        """Return the command in shell syntax."""
        import shlex

        name = "gossip agent" if self.program == "gossip" else "gossip-lb run"
        variables = [f"{key}={shlex.quote(value)}" for key, value in self.variables.items()]
        return " ".join([*variables, name, *map(shlex.quote, (*self.flags, *self.lb_flags))])


def filled(value: object, folder: Path, **places: str) -> object:
    """Return `value` with the placeholders in its strings filled in."""
    places = {"dir": str(folder), "host": "10.99.0.9", "peer": "10.99.0.1", "name": "lb", **places}
    if isinstance(value, str):
        for name, text in places.items():
            value = value.replace(f"{{{name}}}", text)
        return value
    if isinstance(value, Mapping):
        return {key: filled(each, folder, **places) for key, each in value.items()}
    if isinstance(value, tuple | list):
        return type(value)(filled(each, folder, **places) for each in value)
    return value


def write_files(folder: Path, settings: Settings) -> None:
    """Write the files that the settings may refer to."""
    (folder / "key").write_text(KEY + "\n")
    (folder / "keyring").write_text(json.dumps([KEY]))
    for name in ("key", "keyring"):
        (folder / name).chmod(0o600)
    (folder / "template.j2").write_text(default_template())
    (folder / "plain.cfg").write_text(user_managed_config(settings))


def user_managed_config(settings: Settings) -> str:
    """Return a user-managed haproxy.cfg with every backend that the settings may refer to."""
    sections = [f"backend {name}\n    balance roundrobin\n" for name in ("web", "nodes", "api")]
    return PLAIN.format(first=first_backend(settings)) + "".join(sections)


def first_backend(settings: Settings) -> str:
    """Return the backend that gets requests."""
    backends = settings.get("lb.backends", ("web",))
    assert isinstance(backends, tuple)
    return str(backends[0])


def command_for(program: str, settings: Settings, folder: Path, rng: Random) -> Command:
    """Return a command with `settings`. `rng` chooses a flag, a variable or a file for each setting."""
    is_lb = program == "lb"
    flags: dict[str, list[str]] = {"agent": [], "lb": []}
    files: dict[str, dict[str, object]] = {"agent": {}, "lb": {}}
    variables = {}
    for name, value in settings.items():
        part, _, key = name.partition(".")
        if part == "haproxy":
            files["lb"].setdefault("haproxy", {})[key] = value  # type: ignore[index]
            continue
        if part == "lb" and not is_lb:
            continue
        item = settings_of(AgentConfig if part == "agent" else LbConfig)[key]
        has_flag = item.setting.flag and not (is_lb and part == "agent" and key in settings_of(LbConfig))
        way = rng.choice(["variable", "file", *["flag"] * (2 if has_flag else 0)])
        if way == "flag":
            flags[part] += _flags(item, value)
        elif way == "variable":
            variables[("GOSSIP_LB_" if part == "lb" else "GOSSIP_") + key.upper()] = _variable(item, value)
        else:
            files[part][key] = value
    if files["agent"]:
        (folder / "agent.toml").write_text(tomli_w.dumps(files["agent"]))
        flags["agent"].append(f"--config-file={folder}/agent.toml")
    if files["lb"] and is_lb:
        (folder / "lb.toml").write_text(tomli_w.dumps({"lb": files["lb"]}))
        flags["lb"].append(f"--lb-config={folder}/lb.toml")
    return Command(program, tuple(flags["agent"]), tuple(flags["lb"]), variables)


def _flags(item: Declared, value: object) -> list[str]:
    flag = item.setting.flag
    if item.is_switch:
        return [flag if value else item.off_flag]
    if isinstance(value, Mapping):
        return [f"{flag}={key}={each}" for key, each in value.items()]
    if isinstance(value, tuple) and item.is_repeatable:
        return [f"{flag}={each}" for each in value]
    return [f"{flag}={_variable(item, value)}"]


def _variable(item: Declared, value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Mapping):
        return ",".join(f"{key}={each}" for key, each in value.items())
    if isinstance(value, tuple):
        separator = {Words.COMMAS: ",", Words.LINES: "\n", Words.SHELL: " "}[item.setting.words]
        return separator.join(map(str, value))
    return str(value)
