"""Parses certificates and private keys, and combines a chain and its key into one PEM file. No I/O."""

import base64
import re
from collections.abc import Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from msgspec import Struct

from gossip.errors import GossipError
from lb.certificates.published import Trust
from lb.system.pem_blocks import PEM_BLOCK, is_truncated

MIN_RSA_BITS = 2048
"""OpenSSL's default security level rejects shorter keys, and HAProxy then rejects its whole configuration."""
MIN_EC_BITS = 256

_DER_SEQUENCE = b"\x30"
_HOST_NAME = re.compile(r"(?=.{1,253}\Z)(?:\*\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*")
_STAGING_MARK = "(STAGING)"
"""The names of Let's Encrypt's test issuers contain this text."""
_PARSING_ERRORS = (
    *(ValueError, TypeError, KeyError, UnsupportedAlgorithm),
    *(x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType),
)


class CertificateError(GossipError):
    """A certificate or a private key cannot be used. The message gives the reason."""


class Parsed(Struct, frozen=True):
    """The certificates and the private keys of one file, in the file's order."""

    certificates: tuple[x509.Certificate, ...]
    keys: tuple[PrivateKeyTypes, ...] = ()


class KeyPair(Struct, frozen=True):
    """A certificate chain with the matching private key. Times are seconds since 1970."""

    pem: bytes  # the chain, followed by the key
    names: tuple[str, ...]
    not_before: float
    not_after: float
    key_type: str
    trust: Trust


def parse(content: bytes) -> Parsed:
    """Return what `content` holds. It is a PEM file, or one certificate or key in DER.

    Raises:
        CertificateError: the file is incomplete or damaged, or a key is encrypted.
    """
    if content.startswith(_DER_SEQUENCE) and b"-----" not in content:
        return _parse_der(content)
    if is_truncated(content):
        raise CertificateError("the file is incomplete")
    blocks = PEM_BLOCK.findall(content)
    if content.strip() and not blocks:
        raise CertificateError("the file is not in PEM format; save it as PEM text in UTF-8")
    if any(label.startswith(b"ENCRYPTED") or b",ENCRYPTED" in body for label, body in blocks):
        raise CertificateError("the private key is encrypted; store it without a passphrase")
    return Parsed(
        tuple(_load_certificate(_decode(body)) for label, body in blocks if label == b"CERTIFICATE"),
        tuple(_load_key(_decode(body)) for label, body in blocks if label.endswith(b"PRIVATE KEY")),
    )


def combine(chain: Sequence[x509.Certificate], key: PrivateKeyTypes) -> KeyPair:
    """Return the key pair of `chain`, which begins with the certificate of `key`.

    Raises:
        CertificateError: HAProxy would reject the pair, or the certificate names no host.
    """
    _check_strength(chain)
    encoding = serialization.Encoding.PEM
    key_pem = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(
        pem=b"".join(certificate.public_bytes(encoding) for certificate in chain) + key_pem,
        names=_names(chain[0]),
        not_before=chain[0].not_valid_before_utc.timestamp(),
        not_after=chain[0].not_valid_after_utc.timestamp(),
        key_type=_key_type(key),
        trust=_trust(chain),
    )


def fingerprint(pair: KeyPair) -> str:
    """Return the fingerprint that HAProxy shows for the certificate of `pair`."""
    return x509.load_pem_x509_certificate(pair.pem).fingerprint(hashes.SHA1()).hex().upper()  # noqa: S303


def public_key_of(holder: x509.Certificate | PrivateKeyTypes) -> bytes:
    """Return a value that a certificate shares only with its private key."""
    return holder.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether `issuer` has signed `certificate`. A self-signed certificate has no issuer."""
    if certificate.issuer != issuer.subject or _is_self_signed(certificate):
        return False
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    except _PARSING_ERRORS:
        pass  # the library cannot verify this kind of signature, so the names decide
    return True


def is_authority(certificate: x509.Certificate) -> bool:
    """Return whether `certificate` is marked as a CA's, and has no subject alternative name."""
    values = [extension.value for extension in certificate.extensions]
    has_names = any(isinstance(value, x509.SubjectAlternativeName) for value in values)
    return not has_names and any(isinstance(value, x509.BasicConstraints) and value.ca for value in values)


def _parse_der(content: bytes) -> Parsed:
    with suppress(CertificateError):
        return Parsed((_load_certificate(content),))
    with suppress(CertificateError):
        return Parsed((), (_load_key(content),))
    raise CertificateError("the file is damaged, or is not in PEM format")


def _decode(body: bytes) -> bytes:
    """Return the DER data of a PEM block. The library's PEM parser rejects the blank lines of pasted text."""
    try:
        return base64.b64decode(body)
    except ValueError:
        raise CertificateError("the file is damaged") from None


def _load_certificate(der: bytes) -> x509.Certificate:
    try:
        certificate = x509.load_der_x509_certificate(der)
        # The library parses these fields only on access.
        _ = certificate.subject, certificate.issuer, certificate.extensions, public_key_of(certificate)
        _ = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        _ = certificate.signature_hash_algorithm
    except _PARSING_ERRORS:
        raise CertificateError("a certificate is damaged, or uses an unsupported algorithm") from None
    return certificate


def _load_key(der: bytes) -> PrivateKeyTypes:
    try:
        # The library's validation tests the primes, which takes 0.06 s at 2048 bits and 0.4 s at 4096.
        key = serialization.load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)
        if isinstance(key, rsa.RSAPrivateKey):
            _check_rsa_numbers(key.private_numbers())
    except (*_PARSING_ERRORS, ZeroDivisionError):
        raise CertificateError("the private key is damaged, or uses an unsupported algorithm") from None
    return key


def _check_rsa_numbers(key: rsa.RSAPrivateNumbers) -> None:
    """Raise ValueError unless the numbers fit together (RFC 8017, section 3.2). Damage breaks that."""
    n, e = key.public_numbers.n, key.public_numbers.e
    equations = (
        key.p * key.q == n,
        key.d % (key.p - 1) == key.dmp1,
        key.d % (key.q - 1) == key.dmq1,
        e * key.dmp1 % (key.p - 1) == 1,
        e * key.dmq1 % (key.q - 1) == 1,
        key.q * key.iqmp % key.p == 1,
    )
    if not all(equations):
        raise ValueError("inconsistent RSA key")


def _is_self_signed(certificate: x509.Certificate) -> bool:
    return certificate.issuer == certificate.subject


def _trust(chain: Sequence[x509.Certificate]) -> Trust:
    leaf, *others = chain
    if _is_self_signed(leaf):
        return Trust.SELF_SIGNED
    if _STAGING_MARK in leaf.issuer.rfc4514_string():
        return Trust.STAGING
    return Trust.CHAINED if any(is_issued_by(leaf, other) for other in others) else Trust.NO_ISSUER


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
        has_weak_hash = isinstance(certificate.signature_hash_algorithm, hashes.SHA1 | hashes.MD5)
        if has_weak_hash and not _is_self_signed(certificate):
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
