"""Reads what the systemd units in deploy/systemd pass to the program: key file, keyring path and variables.

Only root can read the files in /etc/gossip, so the service can neither read nor write them directly. Each
function takes the process's environment, and does nothing outside these units.
"""

import os
from collections.abc import Mapping, MutableMapping
from pathlib import Path

from gossip.errors import ConfigError, os_reason
from gossip.settings.duration import parse_duration

UNIT_PREFIX = "GOSSIP_UNIT_"
"""Prefix of the variables that the units set. They are not settings."""
KEY_FILE = f"{UNIT_PREFIX}KEY_FILE"
"""Names the default key file. systemd passes a copy of the file as a credential of the same name."""
SAVED_KEYRING = f"{UNIT_PREFIX}KEYRING"
"""Names the file in the state directory that keeps the keyring across restarts."""
RELOAD_VARIABLES = f"{UNIT_PREFIX}VARIABLES"
"""Names the file into which ``systemctl reload`` writes the unit's current variables, as ``env -0`` does."""
RPC_SOCKET = f"{UNIT_PREFIX}RPC_SOCKET"
"""Names a second RPC socket, which ``systemctl reload`` can use whatever `rpc_addr` and `rpc_auth` are."""
LEAVE_TIMEOUT = f"{UNIT_PREFIX}LEAVE_TIMEOUT"
"""The time that the unit's stop timeout allows for a leave."""
MIN_SYSTEMD = 247
"""The first version of systemd that has credentials."""


def key_credential(environ: Mapping[str, str]) -> Path:
    """Return the readable copy of the unit's key file. The copy contains ``none`` if systemd found no file.

    Raises:
        ConfigError: systemd has not passed a copy.
    """
    source = Path(environ[KEY_FILE])
    if not (directory := environ.get("CREDENTIALS_DIRECTORY")):
        raise ConfigError(
            f"systemd did not pass {source} to the service: the unit needs systemd {MIN_SYSTEMD} or later"
        )
    return Path(directory, source.name)


def is_key_credential(environ: Mapping[str, str], path: str) -> bool:
    """Return whether `path` is the copy of the unit's key file."""
    has_copy = KEY_FILE in environ and bool(environ.get("CREDENTIALS_DIRECTORY"))
    return has_copy and Path(path) == key_credential(environ)


def has_key_file(environ: Mapping[str, str], *, is_required: bool) -> bool:
    """Return whether the unit's key file exists, so that the credential is a copy of it.

    systemd skips a key file that is missing, but it also skips a dangling link or a directory.

    Raises:
        ConfigError: the unit's key file is not a regular file, although it is required or its name exists.
    """
    source = environ[KEY_FILE]
    is_file = os.path.isfile(source)  # noqa: PTH113 - never raises
    if not is_file and (is_required or os.path.lexists(source)):
        raise ConfigError(
            f"cannot read the key file {source}: it is missing, a dangling link or not a regular file; "
            "put the cluster's key there"
        )
    return is_file


def key_file_version(environ: Mapping[str, str]) -> tuple[int, int] | None:
    """Return a value that changes when the unit's key file is written; None if the file is not visible."""
    try:
        status = Path(environ[KEY_FILE]).stat()
    except (KeyError, OSError):
        return None
    return status.st_ino, status.st_mtime_ns


def saved_keyring_path(environ: Mapping[str, str]) -> Path | None:
    """Return the file that keeps the keyring across restarts, if the unit names one."""
    return Path(name) if (name := environ.get(SAVED_KEYRING)) else None


def allowed_leave_time(environ: Mapping[str, str]) -> float:
    """Return the seconds that the unit allows for a leave, or 0 outside a unit.

    Raises:
        ConfigError: the unit's value is not a duration.
    """
    try:
        return parse_duration(environ.get(LEAVE_TIMEOUT) or 0)
    except ValueError as error:
        raise ConfigError(f"{LEAVE_TIMEOUT}: {error}") from None


def refresh_variables(environ: MutableMapping[str, str], prefix: str) -> None:
    """Replace the variables that start with `prefix` by those of the latest ``systemctl reload``.

    systemd reads the unit's environment files again for the reload command, but not for the running process.

    Raises:
        ConfigError: the reload command's file exists and cannot be read.
    """
    if not (path := environ.get(RELOAD_VARIABLES)):
        return
    try:
        entries = os.fsdecode(Path(path).read_bytes()).split("\0")
    except FileNotFoundError:  # the signal did not come from systemctl
        return
    except OSError as error:
        raise ConfigError(f"cannot read the unit's variables from {path}: {os_reason(error)}") from None
    pairs = (entry.partition("=") for entry in entries)
    fresh = {name: value for name, _, value in pairs if name.startswith(prefix)}
    for name in [name for name in environ if name.startswith(prefix) and name not in fresh]:
        del environ[name]
    environ.update(fresh)
