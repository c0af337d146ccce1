"""Creates self-signed certificates for tests."""

import time
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

DAY = 86400


class Issued(NamedTuple):
    chain: bytes
    key: bytes

    @property
    def combined(self) -> bytes:
        return self.chain + self.key

    @property
    def der(self) -> bytes:
        return x509.load_pem_x509_certificate(self.chain).public_bytes(serialization.Encoding.DER)


def issue(*names: str, days: tuple[float, float] = (-1, 90), key=None) -> Issued:
    """Return a certificate for `names`. `days` is its validity period, relative to now."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test certificate")])
    start, end = (datetime.fromtimestamp(time.time() + day * DAY, UTC) for day in days)
    builder = x509.CertificateBuilder(
        subject, subject, key.public_key(), x509.random_serial_number(), start, end
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    pem = serialization.Encoding.PEM
    return Issued(
        builder.sign(key, hashes.SHA256()).public_bytes(pem),
        key.private_bytes(pem, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()),
    )


def write_like_certbot(top: Path, name: str, issued: Issued) -> None:
    """Add a version to ``archive/NAME``, and point the symbolic links in ``live/NAME`` to it."""
    archive, live = top / "archive" / name, top / "live" / name
    for directory in (archive, live):
        directory.mkdir(parents=True, exist_ok=True)
    version = len(list(archive.glob("privkey*"))) + 1
    for kind, content in (("cert", issued.chain), ("fullchain", issued.chain), ("privkey", issued.key)):
        (archive / f"{kind}{version}.pem").write_bytes(content)
        (live / f"{kind}.pem").unlink(missing_ok=True)
        (live / f"{kind}.pem").symlink_to(f"../../archive/{name}/{kind}{version}.pem")
