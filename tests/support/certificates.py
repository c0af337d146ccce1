"""Creates certificates for tests. As at a public CA, a root signs an intermediate, which signs the leaf."""

import ssl
import time
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

DAY = 86400
_PEM = serialization.Encoding.PEM


class Authority(NamedTuple):
    """A CA. `chain` is what a server sends after the leaf: the intermediates, without the root."""

    certificate: x509.Certificate
    key: CertificateIssuerPrivateKeyTypes
    chain: bytes

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(_PEM)


class Issued(NamedTuple):
    """A leaf certificate, its intermediates and its private key, each in PEM."""

    leaf: bytes
    intermediates: bytes
    key: bytes

    @property
    def chain(self) -> bytes:
        return self.leaf + self.intermediates

    @property
    def combined(self) -> bytes:
        return self.chain + self.key

    @property
    def der(self) -> bytes:
        return ssl.PEM_cert_to_DER_cert(self.leaf.decode())


def _sign(name: str, key, issuer: Authority | None, days, extensions) -> x509.Certificate:
    """Return a certificate for `key`. With an `issuer`, the public key is enough."""
    public_key = key.public_key() if hasattr(key, "public_key") else key
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer_name, issuer_key = (issuer.certificate.subject, issuer.key) if issuer else (subject, key)
    start, end = (datetime.fromtimestamp(time.time() + day * DAY, UTC) for day in days)
    builder = x509.CertificateBuilder(
        issuer_name, subject, public_key, x509.random_serial_number(), start, end
    )
    # Since Python 3.13, the default context rejects a chain without key identifiers and key usage.
    for extension in (
        x509.SubjectKeyIdentifier.from_public_key(public_key),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
        *extensions,
    ):
        builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
    return builder.sign(issuer_key, hashes.SHA256())


def authority(name: str, issuer: Authority | None = None, *, days=(-400, 4000), key=None) -> Authority:
    """Return a new intermediate CA, or a root CA if there is no `issuer`."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    signs_certificates = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    certificate = _sign(name, key, issuer, days, (x509.BasicConstraints(True, None), signs_certificates))
    return Authority(certificate, key, certificate.public_bytes(_PEM) + issuer.chain if issuer else b"")


ROOT_CA = authority("test root")
INTERMEDIATE_CA = authority("test intermediate", ROOT_CA)


def issue(
    *names: str, days: tuple[float, float] = (-1, 90), key=None, issuer: Authority | None = INTERMEDIATE_CA
) -> Issued:
    """Return a certificate for `names`. `days` is its validity period, relative to now.

    Without an `issuer`, the certificate is self-signed.
    """
    key = key or ec.generate_private_key(ec.SECP256R1())
    extensions = [x509.SubjectAlternativeName(map(_general_name, names))] if names else []
    is_traditional = isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)
    form = (
        serialization.PrivateFormat.TraditionalOpenSSL
        if is_traditional
        else serialization.PrivateFormat.PKCS8
    )
    return Issued(
        _sign("test certificate", key, issuer, days, extensions).public_bytes(_PEM),
        issuer.chain if issuer else b"",
        key.private_bytes(_PEM, form, serialization.NoEncryption()),
    )


def certify(name: str, public_key) -> bytes:
    """Return the leaf that `INTERMEDIATE_CA` issues for another party's key, in PEM."""
    extensions = [x509.SubjectAlternativeName([_general_name(name)])]
    return _sign("test certificate", public_key, INTERMEDIATE_CA, (-1, 90), extensions).public_bytes(_PEM)


def revocation_list(issuer: Authority, *revoked: Issued) -> bytes:
    """Return the list in which `issuer` revokes certificates, in PEM."""
    yesterday, tomorrow = (datetime.fromtimestamp(time.time() + day * DAY, UTC) for day in (-1, 1))
    builder = x509.CertificateRevocationListBuilder(issuer.certificate.subject, yesterday, tomorrow)
    for each in revoked:
        serial = x509.load_pem_x509_certificate(each.leaf).serial_number
        builder = builder.add_revoked_certificate(x509.RevokedCertificateBuilder(serial, yesterday).build())
    return builder.sign(issuer.key, hashes.SHA256()).public_bytes(_PEM)


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def client_context() -> ssl.SSLContext:
    """Return the context of a client that trusts only the root, so that it needs the whole chain."""
    return ssl.create_default_context(cadata=ROOT_CA.pem.decode())


def write_like_certbot(top: Path, name: str, issued: Issued) -> None:
    """Add a version to ``archive/NAME``, and point the symbolic links in ``live/NAME`` to it."""
    archive, live = top / "archive" / name, top / "live" / name
    for directory in (archive, live):
        directory.mkdir(parents=True, exist_ok=True)
    version = len(list(archive.glob("privkey*"))) + 1
    files = {"cert": issued.leaf, "privkey": issued.key, "chain": issued.intermediates}
    for kind, content in {**files, "fullchain": issued.chain}.items():
        (archive / f"{kind}{version}.pem").write_bytes(content)
        (live / f"{kind}.pem").unlink(missing_ok=True)
        (live / f"{kind}.pem").symlink_to(f"../../archive/{name}/{kind}{version}.pem")
