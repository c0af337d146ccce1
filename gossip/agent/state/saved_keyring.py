"""The keyring in a service's state directory: keeps key changes when the configured key file is read-only.

The file holds the keys and a digest of the configured keys that they replace. When an operator configures
a different key, the digest no longer matches and the configured key is used. When no key is configured any
more, the saved keys stay in use, because a missing file must not turn encryption off.
"""

import logging
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from gossip.agent.state.key_file import MAX_KEY_FILE_BYTES
from gossip.errors import ConfigError, LocalProtocolError, os_reason
from gossip.system.atomic_file import path_exists, replace_file
from gossip.system.safe_read import read_text
from gossip.wire.keyring import Keyring

log = logging.getLogger("gossip.agent")


class KeySource(NamedTuple):
    """What an agent's settings say about its keys."""

    keys: tuple[bytes, ...]  # empty for the key `none`
    # The version of the unit's key file, if the keys come from it. The agent sees only a copy from its start,
    # so only the version shows that the file was written before the keyring was saved, and not afterwards.
    version: tuple[int, int] | None


class _Content(msgspec.Struct):
    """The JSON in the file. Keys are in base64, the primary key first."""

    configured_sha256: str
    keys: tuple[bytes, ...]
    key_file_version: tuple[int, int] | None = None


def save_keyring(path: Path, ring: Keyring, source: KeySource) -> None:
    """Save `ring` for every later start that finds `source` in its settings.

    Raises:
        OSError: the file cannot be written; the old file stays.
    """
    data = msgspec.json.encode(_Content(_digest(source.keys), ring.keys, source.version))
    replace_file(path, data, prefix=f".{path.name}.", durable=True)


def restore_keyring(path: Path, source: KeySource | None) -> Keyring | None:
    """Return the keyring that was saved for `source`, or None. If no key is configured, `source` is None.

    A keyring that was saved for other keys is deleted, so that it cannot come back with a former key file.

    Raises:
        ConfigError: the file is damaged, or cannot be read or deleted.
    """
    try:
        if not path_exists(path):
            return None
        content = msgspec.json.decode(read_text(path, "saved keyring", MAX_KEY_FILE_BYTES), type=_Content)
        if source is None:
            do = "restore the key file; to turn encryption off, set the key 'none' or delete this file"
            log.warning("no key is configured: using the saved keyring", extra={"file": str(path), "do": do})
            return Keyring(content.keys)
        is_same_file = source.version is not None and source.version == content.key_file_version
        if source.keys and (is_same_file or content.configured_sha256 == _digest(source.keys)):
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
