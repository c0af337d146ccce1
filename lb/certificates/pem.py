"""Checks a certificate chain and its private key, and combines them into one PEM file. There is no I/O."""

import re
from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from msgspec import Struct

from gossip.errors import GossipError

MIN_RSA_BITS = 2048
"""OpenSSL's default security level rejects shorter keys, and HAProxy then rejects its whole configuration."""
MIN_EC_BITS = 256

_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----[^-]*(?:-[^-]+)*-----END \1-----")
_BOUNDARY = re.compile(rb"-----(?:BEGIN|END)|^-{1,5}[BEGIN]{0,4}\Z", re.MULTILINE)
"""Matches a PEM boundary, or the first characters of a boundary at the end of a truncated file."""
_HOST_NAME = re.compile(r"(?:\*\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*")


class CertificateError(GossipError):
    """A certificate or a private key cannot be used. The message gives the reason."""


class KeyPair(Struct, frozen=True):
    """A certificate chain with the matching private key. Times are seconds since 1970."""

    pem: bytes  # the chain, followed by the key
    names: tuple[str, ...]
    not_before: float
    not_after: float
    key_type: str


def combine(contents: Sequence[bytes]) -> KeyPair:
    """Return the key pair in `contents`, which is a combined PEM file, or a chain file and a key file.

    Raises:
        CertificateError: a file is incomplete, the key does not match, or HAProxy would reject the pair.
    """
    blocks = [block for content in contents for block in _blocks(content)]
    try:
        chain = [x509.load_pem_x509_certificate(text) for label, text in blocks if label == b"CERTIFICATE"]
        if not chain:
            raise CertificateError("the file contains no certificate")
        key = load_private_key(contents[-1])
        if key.public_key() != chain[0].public_key():
            raise CertificateError("the private key does not belong to the first certificate")
        _check_strength(chain)
        names = _names(chain[0])
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension):
        raise CertificateError("a certificate is damaged, or uses an unsupported algorithm") from None
    encoding = serialization.Encoding.PEM
    key_pem = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(
        pem=b"".join(certificate.public_bytes(encoding) for certificate in chain) + key_pem,
        names=names,
        not_before=chain[0].not_valid_before_utc.timestamp(),
        not_after=chain[0].not_valid_after_utc.timestamp(),
        key_type=_key_type(key),
    )


def load_private_key(content: bytes) -> PrivateKeyTypes:
    """Return the first private key in the PEM file `content`.

    Raises:
        CertificateError: there is no key, or the key is damaged or encrypted.
    """
    keys = [text for label, text in _blocks(content) if label.endswith(b"PRIVATE KEY")]
    if not keys:
        raise CertificateError("the private key is missing")
    try:
        return serialization.load_pem_private_key(keys[0], password=None)
    except TypeError:
        raise CertificateError("the private key is encrypted; store it without a passphrase") from None
    except (ValueError, UnsupportedAlgorithm):
        raise CertificateError("the private key is damaged, or uses an unsupported algorithm") from None


def is_truncated(content: bytes) -> bool:
    """Return whether `content` has a PEM block that lacks its beginning or its end."""
    return _BOUNDARY.search(_BLOCK.sub(b"\n", content)) is not None


def _blocks(content: bytes) -> list[tuple[bytes, bytes]]:
    """Return the label and the text of each PEM block."""
    if is_truncated(content):
        raise CertificateError("the file is incomplete")
    return [(match[1], match[0]) for match in _BLOCK.finditer(content)]


def _key_type(key: PrivateKeyTypes) -> str:
    if isinstance(key, rsa.RSAPrivateKey):
        return "RSA"
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return "ECDSA"
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return "Ed25519"
    raise CertificateError("the type of the private key is not supported; use an RSA or ECDSA key")


def _check_strength(chain: Sequence[x509.Certificate]) -> None:
    for certificate in chain:
        key = certificate.public_key()
        if isinstance(key, rsa.RSAPublicKey | ec.EllipticCurvePublicKey):
            minimum = MIN_RSA_BITS if isinstance(key, rsa.RSAPublicKey) else MIN_EC_BITS
            if key.key_size < minimum:
                raise CertificateError(f"a key has {key.key_size} bits, but needs at least {minimum}")
        is_self_signed = certificate.issuer == certificate.subject
        if not is_self_signed and isinstance(certificate.signature_hash_algorithm, hashes.SHA1 | hashes.MD5):
            raise CertificateError("a certificate is signed with SHA-1 or MD5, which OpenSSL rejects")


def _names(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return the subject alternative names in lower case. Without any, return the common name."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        common_names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        hosts, addresses = [str(name.value) for name in common_names], []
    else:
        hosts = extension.get_values_for_type(x509.DNSName)
        addresses = [str(address) for address in extension.get_values_for_type(x509.IPAddress)]
    names = [name for name in map(str.lower, hosts) if _HOST_NAME.fullmatch(name)] + addresses
    if not names:
        raise CertificateError("the certificate names no host; add a subject alternative name")
    return tuple(dict.fromkeys(names))
