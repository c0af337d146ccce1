"""Creates the self-signed certificate that HAProxy serves for an automatic host without a certificate.

A CDN that forwards everything over HTTPS needs a handshake to pass the first validation on. The crt-list
assigns the hosts to this certificate, so one certificate serves them all, and it never changes.
"""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from lb.certificates.pem import KeyPair, combine

_NAME = "no-certificate-yet.invalid"
_VALIDITY = datetime(2020, 1, 1, tzinfo=UTC), datetime(2120, 1, 1, tzinfo=UTC)


def new_temporary_pair() -> KeyPair:
    """Return a certificate with a new key. No client accepts it for any host."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, _NAME)])
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), *_VALIDITY)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(_NAME)]), critical=False)
    return combine([builder.sign(key, hashes.SHA256())], key)
