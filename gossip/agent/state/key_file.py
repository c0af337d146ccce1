"""Serf's key file: a JSON list of keys in base64, the primary one first (docs/protocol 4.3)."""

import base64
import errno
import json
from pathlib import Path

from gossip.atomic_file import overwrite_file, replace_file
from gossip.errors import ConfigError
from gossip.safe_read import read_text
from gossip.settings.json_text import parse_json
from gossip.wire.keyring import Keyring

MAX_KEY_FILE_BYTES = 64 * 1024
"""A thousand keys; Serf has no limit."""


def read_key_file(path: Path) -> Keyring:
    """Return the ring in a key file: a JSON list of keys in base64, the primary one first, in Serf's format.

    Raises:
        ConfigError: the file cannot be read, is not such a list, or has an invalid key.
    """
    keys = parse_json(read_text(path, "keyring_file", MAX_KEY_FILE_BYTES), f"keyring_file {path}")
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise ConfigError(f"cannot use keyring_file {path}: expected a JSON list of keys in base64")
    try:
        return Keyring.from_base64("".join(key.split()) for key in keys)
    except ConfigError as error:
        raise ConfigError(f"cannot use keyring_file {path}: {error}") from None


def write_key_file(path: Path, ring: Keyring) -> None:
    """Replace a key file as a whole, or its content where only that is allowed.

    Raises:
        OSError: it cannot be written; the old file stays.
    """
    keys = [base64.b64encode(key).decode() for key in ring.keys]
    data = json.dumps(keys, indent=2).encode()
    try:
        replace_file(path, data, prefix=f".{path.name}.", durable=True)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
            raise  # it would hit the file itself, too
        # It may be mounted by itself into a container, or lie in a directory that is not ours.
        overwrite_file(path, data)


def write_single_key(path: Path, key: bytes) -> None:
    """Write `key` in base64 into the existing file at `path`, which keeps its owner and its mode.

    Raises:
        OSError: it cannot be written, or nobody is meant to write it.
    """
    overwrite_file(path, base64.b64encode(key) + b"\n")
