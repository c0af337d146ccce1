"""The keyring in a service's state directory: keeps key changes when the configured key file is read-only.

The file holds the keys and a digest of the configured keys that they replace. When an operator configures
a different key, the digest no longer matches and the configured key is used.
"""

import logging
from collections.abc import Sequence
from pathlib import Path

import msgspec

from gossip.agent.state.key_file import MAX_KEY_FILE_BYTES
from gossip.errors import ConfigError, LocalProtocolError, os_reason
from gossip.system.atomic_file import path_exists, replace_file
from gossip.system.safe_read import read_text
from gossip.wire.keyring import Keyring

log = logging.getLogger("gossip.agent")


class _Content(msgspec.Struct):
    """The JSON in the file. Keys are in base64, the primary key first."""

    configured_sha256: str
    keys: tuple[bytes, ...]


def save_keyring(path: Path, ring: Keyring, configured: Sequence[bytes]) -> None:
    """Save `ring` for every later start that finds the keys `configured` in its settings.

    Raises:
        OSError: the file cannot be written; the old file stays.
    """
    data = msgspec.json.encode(_Content(_digest(configured), ring.keys))
    replace_file(path, data, prefix=f".{path.name}.", durable=True)


def restore_keyring(path: Path, configured: Sequence[bytes]) -> Keyring | None:
    """Return the keyring that was saved for the keys `configured`, or None.

    A keyring that was saved for other keys is deleted, so that it cannot come back with a former key file.

    Raises:
        ConfigError: the file is damaged, or cannot be read or deleted.
    """
    try:
        if not path_exists(path):
            return None
        content = msgspec.json.decode(read_text(path, "saved keyring", MAX_KEY_FILE_BYTES), type=_Content)
        if content.configured_sha256 == _digest(configured):
            ring = Keyring(content.keys)
            log.info("keyring restored", extra={"file": str(path)})
            return ring
        path.unlink()
    except (OSError, msgspec.DecodeError, LocalProtocolError) as error:
        reason = os_reason(error) if isinstance(error, OSError) else error
        raise ConfigError(
            f"cannot use the saved keyring {path}: {reason}; configure the cluster's current key, "
            "and delete this file"
        ) from None
    log.info("saved keyring deleted: the configured key has changed", extra={"file": str(path)})
    return None


def _digest(keys: Sequence[bytes]) -> str:
    from hashlib import sha256  # most agents have no key

    return sha256(msgspec.json.encode(keys)).hexdigest()
