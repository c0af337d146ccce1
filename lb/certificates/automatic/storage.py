"""Stores the ACME account and each host name's `Record`, in one directory per authority. All methods block.

Each file is JSON with a ``version``, has mode 600, and is replaced atomically. A record is a single file, so
a certificate, its key and its backoff never disagree.
"""

import hashlib
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Generic, TypeVar

import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError, GossipError, os_reason
from gossip.system.atomic_file import path_exists, replace_file
from gossip.system.safe_read import read_bounded
from lb.certificates.automatic.scheduler import REPLACED_ACCOUNTS, Record

STORAGE_NAME = ".lb.acme"
VERSION = 1
MAX_FILE_BYTES = 256 * 1024
MAX_EARLIER_ACCOUNTS = 10
MAX_FILE_NAME = 200
"""A longer host name is shortened in its file's name, which the file system limits to 255 bytes."""

Value = TypeVar("Value")


class StorageError(GossipError):
    """A file cannot be read or written. The message names the file and the reason."""


class _Account(Struct, frozen=True):
    directory_url: str  # for the operator, because the directory's name is a digest
    key: str
    replacements: float = 0.0  # the state of `REPLACED_ACCOUNTS`
    eab_kid: str | None = None  # the key ID of its binding; "" for none, and None if it is not recorded yet
    earlier_keys: dict[str, str] = {}  # by key ID, oldest first


class _Header(Struct, frozen=True):
    version: int


class _File(Struct, Generic[Value], frozen=True):
    version: int
    content: Value


class Storage(Struct, frozen=True):
    """The files for the authority at `directory_url`. `parent` is the directory of haproxy.cfg."""

    parent: Path
    directory_url: str

    @property
    def directory(self) -> Path:
        """The directory of the account."""
        return self.parent / STORAGE_NAME / _digest(self.directory_url)

    @property
    def hosts_directory(self) -> Path:
        """The directory of the records."""
        return self.directory / "hosts"

    def account_key(self, eab_kid: str = "") -> str:
        """Return the private key of the account with the binding `eab_kid`, or else of the last account.

        The first call creates the key. Earlier keys are kept, because a binding may work only once, and a
        mistyped key ID must not lose the account. Raise `StorageError` on failure.
        """
        stored = account = self._account()
        if stored.eab_kid is None:
            account = replace(stored, eab_kid=eab_kid)
        elif eab_kid and eab_kid != stored.eab_kid:
            keys = stored.earlier_keys | {stored.eab_kid: stored.key}
            key = keys.pop(eab_kid, None) or new_key()
            newest = dict(list(keys.items())[-MAX_EARLIER_ACCOUNTS:])
            account = replace(stored, key=key, eab_kid=eab_kid, earlier_keys=newest)
        if account != stored:
            self._save(self._account_path, account)
        return account.key

    def replace_account(self, ended_key: str, now: float) -> bool:
        """Replace the key of an account that has ended, and return whether another key is now in use.

        Nothing changes if the key has been replaced already, or `REPLACED_ACCOUNTS` allows no new account.

        Raises:
            StorageError: the account cannot be read or written.
        """
        account = self._account()
        if account.key != ended_key:
            return True
        if not REPLACED_ACCOUNTS.allows(account.replacements, now):
            return False
        replacements = REPLACED_ACCOUNTS.spend(account.replacements, now)
        self._save(self._account_path, replace(account, key=new_key(), replacements=replacements))
        return True

    @property
    def _account_path(self) -> Path:
        return self.directory / "account.json"

    def _account(self) -> _Account:
        account = _load(self._account_path, _File[_Account])
        if account is None or not is_key(account.key):
            account = _Account(self.directory_url, new_key())
            self._save(self._account_path, account)
        return account

    def path_of(self, host: str) -> Path:
        """Return the file that has the record of `host`."""
        name = host if len(host) <= MAX_FILE_NAME else f"{host[:MAX_FILE_NAME]}-{_digest(host)}"
        return self.hosts_directory / f"{name}.json"

    def load(self, path: Path) -> Record:
        """Return the record in `path`, or an empty record if the file is missing or damaged.

        Raises:
            StorageError: the file cannot be read, or a later version of gossip-lb has written it.
        """
        return _load(path, _File[Record]) or Record()

    def save(self, host: str, record: Record) -> None:
        """Replace the record of `host`. Raise `StorageError` on failure, which keeps the previous record."""
        self._save(self.path_of(host), record)

    def other_paths(self, hosts: Iterable[str]) -> list[Path]:
        """Return the files of the host names that are not among `hosts`."""
        return sorted({*self.hosts_directory.glob("*.json")} - {*map(self.path_of, hosts)})

    def certificate_files(self, hosts: Iterable[str]) -> dict[Path, bytes]:
        """Return the chain and key of each of `hosts` that has a certificate, by the record's path."""
        found = {}
        for path in map(self.path_of, hosts):
            with suppress(StorageError):  # `lb.certificates.automatic.orders` reports the error
                if certificate := self.load(path).certificate:
                    found[path] = f"{certificate.chain}\n{certificate.key}".encode()
        return found

    def _save(self, path: Path, content: _Account | Record) -> None:
        encoded = msgspec.json.encode(_File(VERSION, content)) + b"\n"
        try:
            for directory in (self.directory.parent, self.directory, self.hosts_directory):
                directory.mkdir(mode=0o700, exist_ok=True)
            replace_file(path, encoded, prefix=".new.", durable=True)
        except OSError as error:
            raise StorageError(f"cannot write {path}: {os_reason(error)}") from None


def new_key() -> str:
    """Return a new ECDSA P-256 private key in PEM format."""
    key = ec.generate_private_key(ec.SECP256R1())
    encoding, private_format = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    return key.private_bytes(encoding, private_format, serialization.NoEncryption()).decode()


def is_key(text: str) -> bool:
    """Return whether `text` is an undamaged private key in PEM format."""
    try:
        serialization.load_pem_private_key(text.encode(), None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return False
    return True


def _load(path: Path, kind: type[_File[Value]]) -> Value | None:
    try:
        if not path_exists(path):
            return None
        encoded = read_bounded(path, "the file", MAX_FILE_BYTES)
        version = msgspec.json.decode(encoded, type=_Header).version
        if version > VERSION:
            raise StorageError(f"{path} has format {version}: upgrade gossip-lb, or delete the file")
        return msgspec.json.decode(encoded, type=kind).content
    except OSError as error:
        raise StorageError(f"cannot read {path}: {os_reason(error)}") from None
    except ConfigError as error:
        raise StorageError(str(error)) from None
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None  # a new account or certificate is better than a site that expires


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
