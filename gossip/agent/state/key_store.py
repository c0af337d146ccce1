"""Decides which keys an agent starts with, and saves key changes for its next start.

The keys come from a setting, a file with one key, or a keyring file. A systemd unit also has a saved keyring
in its state directory, because it cannot write to those files.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import is_key_credential, key_file_version, saved_keyring_path
from gossip.agent.state.key_file import (
    check_writable,
    read_key_file,
    read_single_key,
    write_key_file,
    write_single_key,
)
from gossip.agent.state.saved_keyring import KeySource, restore_keyring, save_keyring
from gossip.errors import ConfigError, GossipError, os_reason
from gossip.wire.keyring import Keyring

NO_FILE = (
    "would lose this change at a restart, because its key is not in a file: "
    "put its current key into a writable --encrypt-file, and restart it"
)

_HasChange = Callable[[tuple[bytes, ...]], bool]
"""Returns whether some keys, the primary key first, have a certain change."""

log = logging.getLogger("gossip.agent")


class KeysNotSavedError(GossipError):
    """A restart would undo a key change. The message says what to do."""


def _configured_keys(config: AgentConfig) -> tuple[bytes, ...]:
    """Return the keys that the settings name, the primary key first.

    Raises:
        ConfigError: the keyring file cannot be used.
    """
    if config.keyring_file:
        return read_key_file(Path(config.keyring_file)).keys
    return (config.secret_key,) if config.secret_key else ()


class KeyStore:
    """The files from which an agent's next start loads its keys."""

    def __init__(self, config: AgentConfig, environ: Mapping[str, str]) -> None:
        """Use the key file of `config`, and the saved keyring that `environ` names, if there is one.

        Raises:
            ConfigError: the keyring file cannot be used.
        """
        self._config = config
        self._environ = environ
        self._file = config.keyring_file or config.encrypt_file
        self._saved = saved_keyring_path(environ)
        self._configured = _configured_keys(config)  # as of the start, or of the latest saved keyring

    def load(self) -> Keyring | None:
        """Return the keyring to start with, or None if encryption is off.

        Raises:
            ConfigError: the saved keyring cannot be used.
        """
        ring = Keyring(self._configured) if self._configured else None
        if self._saved is None:
            return ring
        if ring is None and not self._config.allows_public_peers:
            return restore_keyring(self._saved, None)
        ring = restore_keyring(self._saved, self._source(self._configured)) or ring
        if ring is not None:
            with suppress(KeysNotSavedError):  # saved now, so that losing the key file cannot end encryption
                self._save_keyring(self._saved, ring)
        return ring

    def save(self, ring: Keyring, has_change: _HasChange) -> None:
        """Save the changed `ring` for the next start.

        Raises:
            KeysNotSavedError: the next start would not have the change.
        """
        if self._saved is not None:
            if self._file:
                with suppress(OSError):  # under systemd, the file is normally read-only
                    self._write_file(ring, has_change)
            self._save_keyring(self._saved, ring)
        elif self._file:
            try:
                self._write_file(ring, has_change)
            except OSError as error:
                if not has_change(self._keys_in_settings()):  # the operator may have updated the file
                    remedy = "make the file writable, or put the new key into it first"
                    raise _not_saved(self._file, error, remedy) from None
        elif not has_change(self._configured):
            raise KeysNotSavedError(NO_FILE)

    def restart_problem(self, ring: Keyring) -> str:
        """Return a warning if the key that a restart would load is not in `ring`, and otherwise ""."""
        keys = self._keys_in_settings()
        is_restored = self._saved is not None and keys == self._configured
        if not keys or is_restored or keys[0] in ring.keys:
            return ""
        return f"a restart would load a key that is not in the keyring: put the current key into {self._file}"

    def _keys_in_settings(self) -> tuple[bytes, ...]:
        """Return the keys that the settings give now, or no keys if their file cannot be used."""
        with suppress(ConfigError):
            if self._config.encrypt_file:
                return Keyring.from_base64([read_single_key(Path(self._file))]).keys
            return _configured_keys(self._config)
        return ()

    def _write_file(self, ring: Keyring, has_change: _HasChange) -> None:
        path = Path(self._file)
        if self._config.keyring_file:
            write_key_file(path, ring)
        elif has_change(self._keys_in_settings()):
            return
        elif has_change(ring.keys[:1]):
            write_single_key(path, ring.keys[0])
        else:  # the file has room for only one key, so it gets an installed key when that key is used
            check_writable(path)

    def _save_keyring(self, path: Path, ring: Keyring) -> None:
        configured = self._keys_in_settings() or self._configured
        try:
            save_keyring(path, ring, self._source(configured))
        except OSError as error:
            raise _not_saved(str(path), error, "make the file writable") from None
        self._configured = configured

    def _source(self, keys: tuple[bytes, ...]) -> KeySource:
        is_from_unit = bool(keys) and is_key_credential(self._environ, self._config.encrypt_file)
        return KeySource(keys, key_file_version(self._environ) if is_from_unit else None)


def _not_saved(file: str, error: OSError, remedy: str) -> KeysNotSavedError:
    """Log that `file` cannot be written, and return the error for the operator."""
    log.warning("cannot write the key file", extra={"file": file, "reason": os_reason(error)})
    return KeysNotSavedError(f"cannot save this change in {file}: {os_reason(error)}; {remedy}")
