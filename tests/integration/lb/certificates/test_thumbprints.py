"""Thumbprints of ACME account keys, in the formats and directories of certbot and lego."""

import base64
import hashlib
import json
import math
import os

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from gossip.errors import ConfigError
from lb.certificates.thumbprints import acme_thumbprint, find_account_thumbprints
from tests.support.certificates import issue


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def write(path, content: bytes):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return path


@pytest.mark.parametrize(
    ("name", "curve", "secret"),
    [  # for each curve, a key whose x begins with a zero byte, and one whose y does
        ("P-256", ec.SECP256R1(), 379),
        ("P-256", ec.SECP256R1(), 43),
        ("P-384", ec.SECP384R1(), 197),
        ("P-384", ec.SECP384R1(), 176),
        ("P-521", ec.SECP521R1(), 1),
        ("P-521", ec.SECP521R1(), 2),
    ],
)
def test_jwk_and_pem_give_the_thumbprint_of_the_public_members_with_leading_zeros(
    tmp_path, name, curve, secret
):
    key = ec.derive_private_key(secret, curve)
    point, size = key.public_key().public_numbers(), math.ceil(curve.key_size / 8)
    coordinates = point.x.to_bytes(size), point.y.to_bytes(size)
    assert any(each.startswith(b"\0") for each in coordinates)
    x, y = map(base64url, coordinates)
    members = f'{{"crv":"{name}","kty":"EC","x":"{x}","y":"{y}"}}'
    expected = base64url(hashlib.sha256(members.encode()).digest())
    jwk = json.dumps({"y": y, "x": x, "d": "AXs", "kty": "EC", "crv": name}).encode()
    for content in (jwk, issue(key=key).key):
        assert acme_thumbprint(write(tmp_path / "key", content)) == expected


@pytest.mark.parametrize("content", [b"", b"{", b"{}", b'{"kty": "RSA", "n": 1}', b"\xff", b"-----BEGIN"])
def test_other_content_is_a_configuration_error(tmp_path, content):
    with pytest.raises(ConfigError, match="is not an ACME account key"):
        acme_thumbprint(write(tmp_path / "key", content))


@pytest.mark.parametrize("below", ["", "live", "live/example.com", "certificates"])
def test_accounts_of_certbot_and_lego_are_found_newest_first(tmp_path, below):
    assert find_account_thumbprints(tmp_path / below) == ()
    certbot = write(tmp_path / "accounts/ca/directory/1/private_key.json", b'{"kty":"RSA","n":"a","e":"b"}')
    lego = write(tmp_path / "accounts/ca/a@example.com/keys/a@example.com.key", issue().key)
    lego_5 = write(tmp_path / "accounts/ca/b@example.com/b@example.com.key", issue().key)
    write(tmp_path / "accounts/ca/directory/2/private_key.json", b"damaged")
    os.utime(certbot, (0, 0))
    os.utime(lego, (1, 1))
    assert find_account_thumbprints(tmp_path / below) == tuple(map(acme_thumbprint, (lego_5, lego, certbot)))


def test_staging_account_is_found_only_if_there_is_no_other_account(tmp_path):
    accounts = tmp_path / "staging" / "accounts"
    key = "api.letsencrypt.org/directory/1/private_key.json"
    staging = write(accounts / f"acme-staging-v02.{key}", b'{"kty":"RSA","n":"a","e":"b"}')
    assert find_account_thumbprints(accounts.with_name("live")) == (acme_thumbprint(staging),)
    production = write(accounts / f"acme-v02.{key}", b'{"kty":"RSA","n":"c","e":"b"}')
    assert find_account_thumbprints(accounts.with_name("live")) == (acme_thumbprint(production),)
