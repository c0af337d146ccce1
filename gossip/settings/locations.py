"""Finds a program's settings file when no flag names it.

A variable can name the file. Otherwise the file is looked for in the directory ``GOSSIP_SETTINGS_DIR``, which
the systemd units and the images set to /etc/gossip. A program that is started by hand reads no file by
default, so that an experiment on a production host does not join the production cluster.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from gossip.errors import ConfigError, os_reason
from gossip.settings.lenient import bare
from gossip.system.safe_read import check_mount

SETTINGS_DIR = "GOSSIP_SETTINGS_DIR"
CONFIG_FILE = "GOSSIP_CONFIG_FILE"
"""The variable for ``--config-file``."""
LB_CONFIG = "GOSSIP_LB_CONFIG"
"""The variable for ``--lb-config``."""
FILE_VARIABLES = (SETTINGS_DIR, CONFIG_FILE, LB_CONFIG)
"""The variables that say where the settings are. They are not settings themselves."""


def named_file(environ: Mapping[str, str], variable: str) -> Path | None:
    """Return the path in `variable`, or None if the variable is unset or empty."""
    return Path(name) if (name := bare(environ.get(variable, ""))) else None


def default_file(environ: Mapping[str, str], name: str) -> Path | None:
    """Return the file `name` in the settings directory, or None if there is no such file.

    A dangling symbolic link counts as a file, so that reading it fails with an error.
    """
    directory = named_file(environ, SETTINGS_DIR)
    return directory / name if directory is not None and os.path.lexists(directory / name) else None


def why_directory_is_unreadable(environ: Mapping[str, str]) -> str:
    """Return why `default_file` cannot tell whether a file exists, or "" if it can."""
    directory = named_file(environ, SETTINGS_DIR)
    try:
        if directory is not None:
            (directory / "any").lstat()
    except (FileNotFoundError, NotADirectoryError):
        pass
    except OSError as error:
        return f"cannot read the settings in {directory}: {os_reason(error)}; give this user access to it"
    return ""


def check_not_removed(before: Path | None, now: Path | None) -> None:
    """Check that a reload would not replace the settings in the file `before` with the defaults.

    `now` is the settings file that the reload has found, if any.

    Raises:
        ConfigError: the file has been removed, or its directory can no longer be read.
    """
    if before is None or now is not None:
        return
    check_mount(before)
    try:
        before.lstat()
    except OSError as error:
        raise ConfigError(
            f"cannot read {before} any more: {os_reason(error)}; restore it, or leave an empty file"
        ) from None
