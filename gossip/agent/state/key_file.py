"""Serf's key file: a JSON list of keys in base64, the primary key first (docs/protocol 4.3)."""

import base64
import errno
import json
from pathlib import Path

from gossip.errors import ConfigError
from gossip.settings.json_text import parse_json
from gossip.system.atomic_file import overwrite_file, replace_file
from gossip.system.safe_read import read_text
from gossip.wire.keyring import Keyring

MAX_KEY_FILE_BYTES = 64 * 1024
"""Enough for a thousand keys. Serf has no limit."""


def read_key_file(path: Path) -> Keyring:
    """Return the keyring in a key file.

    Raises:
        ConfigError: the file cannot be read, is not a JSON list of base64 keys, or has an invalid key.
    """
    keys = parse_json(read_text(path, "keyring_file", MAX_KEY_FILE_BYTES), f"keyring_file {path}")
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise ConfigError(f"cannot use keyring_file {path}: expected a JSON list of keys in base64")
    try:
        return Keyring.from_base64("".join(key.split()) for key in keys)
    except ConfigError as error:
        raise ConfigError(f"cannot use keyring_file {path}: {error}") from None


def write_key_file(path: Path, ring: Keyring) -> None:
    """Replace a key file atomically, or overwrite it in place if it cannot be replaced.

    Raises:
        OSError: the file cannot be written. The old file is kept.
    """
    keys = [base64.b64encode(key).decode() for key in ring.keys]
    data = json.dumps(keys, indent=2).encode()
    try:
        replace_file(path, data, prefix=f".{path.name}.", durable=True)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
            raise  # overwriting in place would fail too
        # The file may be bind-mounted into a container, or be in a directory that we cannot write to.
        overwrite_file(path, data)


def write_single_key(path: Path, key: bytes) -> None:
    """Write `key` in base64 to the existing file at `path`, keeping the file's owner and mode.

    Raises:
        OSError: the file cannot be written, or is marked read-only.
    """
    overwrite_file(path, base64.b64encode(key) + b"\n")
