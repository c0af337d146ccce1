"""Encrypts as version 0, which only old peers send."""

from gossip.wire.keyring import BLOCK, PADDED, Keyring


def encrypt_as(ring: Keyring, version: int, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
    """Like `Keyring.encrypt`, for either version. The version byte is not authenticated."""
    if version != PADDED:
        return ring.encrypt(nonce, plaintext, aad)
    missing = BLOCK - len(plaintext) % BLOCK
    return bytes((PADDED,)) + ring.encrypt(nonce, plaintext + bytes((missing,)) * missing, aad)[1:]
