"""Computes the thumbprints of ACME accounts, with which HAProxy answers HTTP-01 challenges without state.

The response to a challenge is its token, a dot, and the thumbprint of the account's public key (RFC 8555,
section 8.1). A thumbprint is not secret. All functions block.
"""

import base64
import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric import ec, rsa

from gossip.errors import ConfigError
from gossip.system.safe_read import read_bounded
from lb.certificates.pem import CertificateError, parse
from lb.certificates.settings import CertificateSettings

MAX_KEY_BYTES = 64 * 1024
MAX_ACCOUNTS = 16
"""Maximum number of account keys that are read for one directory of certificates."""

_PATHS_PER_ACCOUNT = 8
_REQUIRED_MEMBERS = {"RSA": ("e", "kty", "n"), "EC": ("crv", "kty", "x", "y")}
"""The members of a JSON Web Key (JWK) that its thumbprint covers (RFC 7638, section 3.2)."""
_CURVES = {"secp256r1": "P-256", "secp384r1": "P-384", "secp521r1": "P-521"}
_ACCOUNT_KEYS = ("**/private_key.json", "*/*/keys/*.key", "*/*/*.key")
"""Where certbot, lego 4 and lego 5 keep account keys, below their ``accounts`` directory."""


class Account(NamedTuple):
    """The account of the operator's ACME client. `thumbprint` is "" if there is none."""

    thumbprint: str
    warning: str = ""


def choose_account(settings: CertificateSettings) -> Account:
    """Return the account for which HAProxy answers challenges. Raise `ConfigError` for an unusable file."""
    if settings.thumbprint:
        return Account(settings.thumbprint)
    if settings.account_file is not None:
        return Account(acme_thumbprint(settings.account_file))
    found = () if settings.source is None else find_account_thumbprints(settings.source)
    if len(found) <= 1:
        return Account(found[0] if found else "")
    warning = (
        f"there are {len(found)} ACME accounts, and challenges are answered only for the oldest: "
        "set acme_account in [lb.https] to the key file of the right account"
    )
    # An account that is added later must not displace the account that renews the certificates.
    return Account(found[-1], warning)


def acme_thumbprint(path: Path) -> str:
    """Return the RFC 7638 thumbprint of the account key in `path`, a JWK (certbot) or a PEM file (lego).

    Raises:
        ConfigError: the file cannot be read, or does not contain an RSA or ECDSA key.
    """
    content = read_bounded(path, "the ACME account key", MAX_KEY_BYTES)
    try:
        return _thumbprint(json.loads(content) if content.lstrip().startswith(b"{") else _pem_to_jwk(content))
    except (CertificateError, ValueError, RecursionError) as error:
        expected = "certbot's private_key.json or a PEM key"
        raise ConfigError(f"{path} is not an ACME account key ({expected}): {error}") from None


def find_account_thumbprints(certificates_dir: Path) -> tuple[str, ...]:
    """Return the thumbprints of the accounts that certbot or lego keep next to `certificates_dir`.

    The newest account comes first. Keys that cannot be read are skipped. Accounts on a staging server are
    returned only if there is no other account, because ``certbot --dry-run`` creates such an account.
    """
    keys = (
        (path, path.relative_to(accounts).parts[0])
        for accounts in _account_directories(certificates_dir)
        for pattern in _ACCOUNT_KEYS
        for path in accounts.glob(pattern)
    )
    staging: list[tuple[int, str]] = []
    production: list[tuple[int, str]] = []
    with suppress(OSError):
        for path, server in islice(keys, MAX_ACCOUNTS):
            with suppress(ConfigError, OSError):
                found = staging if "staging" in server else production
                found.append((-path.stat().st_mtime_ns, acme_thumbprint(path)))
    return tuple(dict.fromkeys(thumbprint for _, thumbprint in sorted(production or staging)))


def account_paths(settings: CertificateSettings) -> list[Path]:
    """Return the paths whose change can change the result of `choose_account`."""
    if settings.account_file is not None:
        return [settings.account_file]
    paths = [] if settings.source is None else _account_directories(settings.source)
    for accounts in tuple(paths):
        with suppress(OSError):
            paths += islice(accounts.rglob("*"), MAX_ACCOUNTS * _PATHS_PER_ACCOUNT)
    return paths


def _account_directories(certificates_dir: Path) -> list[Path]:
    """Return where certbot or lego would keep the accounts that belong to `certificates_dir`."""
    directory = certificates_dir.absolute()
    parents = (p.parent for p in (directory, directory.parent) if p.name in {"live", "certificates"})
    return [top / "accounts" for top in (directory, *parents)]


def _thumbprint(jwk: Mapping[str, object]) -> str:
    members = {name: jwk.get(name) for name in _REQUIRED_MEMBERS.get(str(jwk.get("kty")), ())}
    if not members or not all(isinstance(value, str) for value in members.values()):
        raise CertificateError("the file does not contain an RSA or ECDSA key")
    canonical = json.dumps(members, sort_keys=True, separators=(",", ":"))
    return _base64url(hashlib.sha256(canonical.encode()).digest())


def _pem_to_jwk(content: bytes) -> dict[str, str]:
    """Return the public members of the PEM key in `content`, or no members if its type is not supported."""
    key = next((each.public_key() for each in parse(content).keys), None)
    if isinstance(key, rsa.RSAPublicKey):
        numbers = key.public_numbers()
        return {"kty": "RSA", "n": _integer(numbers.n), "e": _integer(numbers.e)}
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES:
        point, bits = key.public_numbers(), key.curve.key_size
        x, y = _integer(point.x, bits), _integer(point.y, bits)
        return {"kty": "EC", "crv": _CURVES[key.curve.name], "x": x, "y": y}
    return {}


def _integer(value: int, bits: int = 0) -> str:
    """Encode `value` for a JWK, padded with zeros to at least `bits`."""
    return _base64url(value.to_bytes((max(bits, value.bit_length()) + 7) // 8))


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
