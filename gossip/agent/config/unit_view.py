"""Lets a command that is run from a shell see the settings that a systemd unit in deploy/systemd sees.

``gossip-lb check`` and ``--print-config`` describe the installed service. They therefore read the unit's
environment file and settings file, although systemd has not started them.
"""

import os
import re
from collections.abc import Iterable, Mapping, MutableMapping
from pathlib import Path

from gossip.agent.config.cross_checks import ENVIRONMENT_PREFIX
from gossip.agent.config.systemd_unit import KEY_FILE, RELOAD_VARIABLES
from gossip.settings.locations import SETTINGS_DIR, default_file, why_directory_is_unreadable
from gossip.system.safe_read import read_text

UNIT_SETTINGS_DIR = "/etc/gossip"
KEY_NAME = "gossip.key"
_QUOTED = r"""'(?P<single>[^']*+)'|"(?P<double>(?:[^"\\]|\\.)*+)\""""
_ENTRY = re.compile(
    rf"[ \t]*+(?P<name>\w++)[ \t]*+=[ \t]*+(?:{_QUOTED})?[ \t]*+(?P<rest>(?:[^\n\\]|\\.)*+)|[^\n]*+\n?",
    re.DOTALL,
)
"""Matches an assignment, or else any other line, such as a comment."""


def adopt_unit_settings(
    environ: MutableMapping[str, str], stem: str, unit_variables: Mapping[str, str] = {}
) -> list[str]:
    """Add the variables of the unit whose files are ``STEM.env`` and ``STEM.toml`` to `environ`.

    Variables that are already set take priority. `unit_variables` are those that the unit file itself sets.
    Return a sentence about each of the unit's files.

    Raises:
        ConfigError: the environment file is not a text file.
    """
    located = _located(environ)
    if why_directory_is_unreadable(located):
        return [f"the service's settings are not included: run this as root to read {located[SETTINGS_DIR]}"]
    env_file = default_file(located, f"{stem}.env")
    files = [path for path in (env_file, default_file(located, f"{stem}.toml")) if path is not None]
    if unreadable := list(filter(_is_forbidden, files)):
        return [f"the service's settings are not included: run this as root to read {unreadable[0]}"]
    if not files:
        return []
    variables = dict(located)
    if env_file is not None:  # the images have no environment file, and no unit
        variables |= unit_variables
        key_file = env_file.with_name(KEY_NAME)
        if os.access(key_file, os.R_OK):
            variables |= {KEY_FILE: str(key_file), "CREDENTIALS_DIRECTORY": str(key_file.parent)}
        assigned = parse_environment_file(read_text(env_file, "environment file"))
        variables |= {name: value for name, value in assigned.items() if name.startswith(ENVIRONMENT_PREFIX)}
    for name, value in variables.items():
        environ.setdefault(name, value)
    return [f"the service's settings are in {' and '.join(map(str, files))}"]


def why_unit_is_unreadable(environ: Mapping[str, str], names: Iterable[str]) -> list[str]:
    """Return an error for each of the unit's files `names` that this user may not read."""
    located = _located(environ)
    if problem := why_directory_is_unreadable(located):
        return [problem]
    files = filter(None, (default_file(located, name) for name in names))
    return [
        f"cannot read {path}: permission denied; give this user access to it, or run this as root"
        for path in filter(_is_forbidden, files)
    ]


def _located(environ: Mapping[str, str]) -> dict[str, str]:
    return {SETTINGS_DIR: environ.get(SETTINGS_DIR, UNIT_SETTINGS_DIR)}


def _is_forbidden(path: Path) -> bool:
    """Return whether permissions hide `path`, or the file that it links to."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, PermissionError)
    return not os.access(path, os.R_OK)


def with_edited_variables(environ: Mapping[str, str], stem: str) -> Mapping[str, str]:
    """Return the `environ` of a unit's process, with the variables that ``STEM.env`` has now.

    Raises:
        ConfigError: the environment file cannot be read.
    """
    env_file = default_file(environ, f"{stem}.env") if RELOAD_VARIABLES in environ else None
    if env_file is None:
        return environ
    return {**environ, **parse_environment_file(read_text(env_file, "environment file"))}


def parse_environment_file(text: str) -> dict[str, str]:
    """Return the variables in `text`, which has the syntax of systemd's ``EnvironmentFile``."""
    return {
        entry["name"]: (entry["single"] or "")
        + re.sub(r'\\(["\\`$])|\\\n', r"\1", entry["double"] or "")
        + re.sub(r"\\(.)|\\\n", r"\1", entry["rest"].rstrip(" \t"))
        for entry in _ENTRY.finditer(text.replace("\0", ""))
        if entry["name"]
    }
