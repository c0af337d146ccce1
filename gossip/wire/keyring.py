"""AES-GCM encryption as memberlist uses it, and the keyring (docs/protocol 4.2, 4.3).

An encrypted payload is ``version | nonce (12) | ciphertext | tag (16)``. Version 1 encrypts the plaintext
unchanged. Version 0, which only old peers send, first pads the plaintext to a multiple of 16 bytes.

The *primary key* encrypts, and every key in the keyring is tried for decryption. A cluster can therefore
rotate its keys without interruption.

The `cryptography` package uses 7 MiB of memory, so it is imported only when a keyring is created. The caller
supplies the nonces. This module generates no random numbers.
"""

from base64 import b64decode
from collections.abc import Iterable, Sequence

from gossip.errors import ConfigError, LocalProtocolError, RemoteProtocolError

KEY_BYTES = (16, 24, 32)
NONCE_BYTES = 12
TAG_BYTES = 16
PADDED = 0
UNPADDED = 1
OVERHEAD = 1 + NONCE_BYTES + TAG_BYTES
BLOCK = 16

NO_KEYS = "a keyring needs at least one key"
WRONG_KEY_LENGTH = "key size must be 16, 24 or 32 bytes"
NOT_IN_KEYRING = "Requested key is not in the keyring"
CANNOT_REMOVE_PRIMARY = "Removing the primary key is not allowed"


def decode_base64(text: str) -> bytes:
    """Decode standard base64, which is the only format in which operators and Serf write keys.

    Raises:
        ValueError: `text` is not base64. The error message does not include `text`, which may be a secret.
    """
    try:
        return b64decode(text.strip(), validate=True)
    except ValueError:
        raise ValueError("expected base64 of 16, 24 or 32 bytes, got something else") from None


def decode_key(text: str) -> bytes:
    """Decode a base64 key and check its length.

    Raises:
        ValueError: `text` is not the base64 of 16, 24 or 32 bytes. The error message does not include `text`,
            which may be a secret.
    """
    key = decode_base64(text)
    if len(key) not in KEY_BYTES:
        raise ValueError(f"expected base64 of 16, 24 or 32 bytes, got {len(key)} bytes")
    return key


class Keyring:
    """The encryption keys of a cluster. The first key is the primary key."""

    __slots__ = ("_ciphers", "_invalid_tag", "_make_cipher", "opened_with")

    overhead = OVERHEAD
    """The bytes that encryption adds to each outgoing message (encryption version 1)."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        """Create a keyring from `keys`. The first key becomes the primary key.

        Raises:
            LocalProtocolError: there are no keys, or a key is not 16, 24 or 32 bytes long.
        """
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        if not keys:
            raise LocalProtocolError(NO_KEYS)
        self._invalid_tag = InvalidTag
        self._make_cipher = AESGCM
        self._ciphers: dict[bytes, AESGCM] = {}
        for key in keys:
            self.add(key)
        self.opened_with = keys[0]  # the key that decrypted the most recent payload

    @classmethod
    def from_base64(cls, texts: Iterable[str]) -> "Keyring":
        """Create a keyring from base64 keys, as operators write them in flags and files.

        Raises:
            ConfigError: `texts` is empty, or an entry is not the base64 of 16, 24 or 32 bytes.
        """
        keys = []
        for number, text in enumerate(texts, start=1):
            try:
                keys.append(decode_key(text))
            except ValueError as error:
                raise ConfigError(f"encryption key {number}: {error}") from None
        try:
            return cls(keys)
        except LocalProtocolError as error:
            raise ConfigError(f"cannot use the encryption keys: {error}") from None

    def __repr__(self) -> str:
        """Show the number of keys, never the keys."""
        return f"<Keyring of {len(self._ciphers)}>"

    @property
    def keys(self) -> tuple[bytes, ...]:
        """All keys, starting with the primary key."""
        return tuple(self._ciphers)

    def add(self, key: bytes) -> None:
        """Add `key` to the keyring. Do nothing if it is already installed.

        Raises:
            LocalProtocolError: `key` is not 16, 24 or 32 bytes long. The keyring is unchanged.
        """
        if len(key) not in KEY_BYTES:
            raise LocalProtocolError(WRONG_KEY_LENGTH)
        if key not in self._ciphers:
            self._ciphers[key] = self._make_cipher(key)

    def use(self, key: bytes) -> None:
        """Make `key` the primary key.

        Raises:
            LocalProtocolError: `key` is not in the keyring.
        """
        if key not in self._ciphers:
            raise LocalProtocolError(NOT_IN_KEYRING)
        self._ciphers = {key: self._ciphers[key]} | self._ciphers

    def remove(self, key: bytes) -> None:
        """Remove `key` from the keyring. Do nothing if it is not installed.

        Raises:
            LocalProtocolError: `key` is the primary key. The keyring is unchanged.
        """
        if key == self.keys[0]:
            raise LocalProtocolError(CANNOT_REMOVE_PRIMARY)
        self._ciphers.pop(key, None)

    def encrypt(self, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
        """Return `plaintext` encrypted with the primary key, as version 1.

        Args:
            nonce: 12 random bytes that have never been used with this key.
            plaintext: The bytes to encrypt.
            aad: Additional data that is authenticated but not encrypted.

        Raises:
            LocalProtocolError: the length of `nonce` is wrong.
        """
        if len(nonce) != NONCE_BYTES:
            raise LocalProtocolError(f"cannot encrypt: nonce of {len(nonce)} bytes, expected {NONCE_BYTES}")
        cipher = next(iter(self._ciphers.values()))
        return bytes((UNPADDED,)) + nonce + cipher.encrypt(nonce, plaintext, aad)

    def decrypt(self, payload: bytes, aad: bytes) -> bytes:
        """Return the plaintext of `payload`, trying all keys in order.

        Raises:
            RemoteProtocolError: the payload has an unknown version, is too short, cannot be decrypted with
                any key, or has invalid padding.
        """
        version = payload[0] if payload else -1
        if version not in (PADDED, UNPADDED):
            raise RemoteProtocolError(f"unknown encryption version {payload[:1].hex() or 'missing'}")
        shortest = OVERHEAD + (BLOCK if version == PADDED else 0)
        if len(payload) < shortest:
            raise RemoteProtocolError(
                f"encrypted payload of {len(payload)} bytes: expected at least {shortest}"
            )
        nonce, sealed = nonce_of(payload), payload[1 + NONCE_BYTES :]
        for key, cipher in self._ciphers.items():
            try:
                plaintext = cipher.decrypt(nonce, sealed, aad)
            except self._invalid_tag:
                continue
            self.opened_with = key
            return _unpad(plaintext) if version == PADDED else plaintext
        installed = ", ".join(map(fingerprint, self._ciphers))
        raise RemoteProtocolError(
            f"cannot decrypt message: the peer uses a different key (installed: {installed})"
        )


def nonce_of(payload: bytes) -> bytes:
    """Return the nonce of an encrypted payload. A truncated payload gives fewer than 12 bytes."""
    return payload[1 : 1 + NONCE_BYTES]


def fingerprint(key: bytes) -> str:
    """Return a short identifier of `key` that is safe to log: the first 32 bits of its SHA-256."""
    from hashlib import sha256  # imported late, because most agents have no key

    return sha256(key).hexdigest()[:8]


def _unpad(padded: bytes) -> bytes:
    """Verify and remove 1 to 16 bytes of PKCS7 padding. memberlist does not verify the padding."""
    length = padded[-1]
    if not 1 <= length <= BLOCK or not padded.endswith(bytes((length,)) * length):
        raise RemoteProtocolError(f"encrypted payload has broken padding ({length})")
    return padded[:-length]
