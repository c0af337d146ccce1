"""The two kinds of key file: one key in base64, or Serf's JSON list of such keys, the primary key first."""

import base64
import json
import os
from pathlib import Path

from gossip.agent.state.user_file import update_file
from gossip.errors import ConfigError
from gossip.settings.json_text import parse_json
from gossip.settings.lenient import bare
from gossip.system.atomic_file import check_not_read_only, write_in_place
from gossip.system.links import open_file
from gossip.system.safe_read import read_text
from gossip.wire.keyring import Keyring

MAX_KEY_FILE_BYTES = 64 * 1024
"""Enough for a thousand keys. Serf has no limit."""
MAX_SINGLE_KEY_BYTES = 1024
OWNER_AND_GROUP = 0o770


def read_key_file(path: Path) -> Keyring:
    """Return the keyring in a key file.

    Raises:
        ConfigError: the file cannot be read, is not a JSON list of base64 keys, or has an invalid key.
    """
    keys = parse_json(read_text(path, "keyring_file", MAX_KEY_FILE_BYTES, open_file), f"keyring_file {path}")
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise ConfigError(f"cannot use keyring_file {path}: expected a JSON list of keys in base64")
    try:
        return Keyring.from_base64("".join(key.split()) for key in keys)
    except ConfigError as error:
        raise ConfigError(f"cannot use keyring_file {path}: {error}") from None


def write_key_file(path: Path, ring: Keyring) -> None:
    """Save `ring` in a key file. If the file is replaced, only its owner and group keep their access.

    Raises:
        OSError: the file cannot be written. The old file is kept.
    """
    keys = [base64.b64encode(key).decode() for key in ring.keys]
    data = json.dumps(keys, indent=2).encode()
    update_file(path, data, max_mode=OWNER_AND_GROUP)


def read_single_key(path: Path) -> str:
    """Return the text of a file that holds one key, without whitespace.

    Raises:
        ConfigError: the file cannot be read.
    """
    return "".join(bare(read_text(path, "encrypt_file", MAX_SINGLE_KEY_BYTES)).split())


def check_writable(path: Path) -> None:
    """Raise `OSError` if `write_single_key` may not write to the file at `path`."""
    check_not_read_only(path)
    os.close(open_file(path, os.O_RDWR))


def write_single_key(path: Path, key: bytes) -> None:
    """Write `key` in base64 to the existing file at `path`, keeping the file's owner and mode.

    Raises:
        OSError: the file cannot be written, or is marked read-only.
    """
    check_not_read_only(path)
    write_in_place(path, base64.b64encode(key) + b"\n")
