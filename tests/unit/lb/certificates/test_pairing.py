"""How certificates, chains and keys are found in files, and what is said about the other files."""

import ssl
from functools import cache
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from hypothesis import given
from hypothesis import strategies as st

from lb.certificates.pairing import Inventory, pair_up
from lb.certificates.pem import KeyPair
from lb.certificates.published import Trust
from tests.support.certificates import INTERMEDIATE_CA, ROOT_CA, Issued, authority, issue

HOST = "shop.example.com"
SHOP = issue(HOST)
PEM, DER = serialization.Encoding.PEM, serialization.Encoding.DER
PKCS8, TRADITIONAL = serialization.PrivateFormat.PKCS8, serialization.PrivateFormat.TraditionalOpenSSL


def inventory(**files: bytes) -> Inventory:
    found = pair_up({Path(name): content for name, content in files.items()})
    assert sorted([*found.pairs, *found.problems, *found.notes]) == sorted(map(Path, files))
    return found


def only_pair(**files: bytes) -> KeyPair:
    found = inventory(**files)
    assert found.problems == {}
    (pair,) = found.pairs.values()
    return pair


def key_as(issued: Issued, encoding=PEM, form=PKCS8, password: bytes = b"") -> bytes:
    protection = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    return serialization.load_pem_private_key(issued.key, None).private_bytes(encoding, form, protection)


@cache
def with_intermediates(count: int) -> Issued:
    issuer = ROOT_CA
    for number in range(count):
        issuer = authority(f"intermediate {number}", issuer)
    return issue(HOST, issuer=issuer)


@cache
def rsa_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


@given(st.integers(1, 3), st.data())
def test_chain_survives_any_order_and_any_division_into_files(intermediates, data):
    issued = with_intermediates(intermediates)
    leaf, *issuers = (each.public_bytes(PEM) for each in x509.load_pem_x509_certificates(issued.chain))
    parts = [leaf, b"".join(data.draw(st.permutations(issuers))), issued.key]
    files = dict.fromkeys("abc", b"")
    for part in data.draw(st.permutations(parts)):
        files[data.draw(st.sampled_from("abc"))] += part
    pair = only_pair(**files)
    assert (pair.pem, pair.trust) == (issued.chain + key_as(issued), Trust.CHAINED)
    assert only_pair(copy=pair.pem) == pair


@pytest.mark.parametrize(
    "content",
    [
        SHOP.combined.replace(b"\n", b"\r\n"),
        SHOP.combined.replace(b"\n", b" \n    "),
        SHOP.combined.replace(b"\n", b""),
        SHOP.combined.replace(b"\n", b"\n\n"),
        SHOP.combined.replace(b"\n-----END", b"\n\n-----END"),
        SHOP.chain + key_as(SHOP).replace(b"PRIVATE KEY", b"RSA PRIVATE KEY"),
        SHOP.combined.decode().encode("utf-8-sig"),
        b"0 s:CN = caf\xe9\n" + SHOP.combined,
    ],
    ids=["CRLF", "indented", "one line", "double-spaced", "blank line", "label", "BOM", "comment"],
)
def test_file_from_an_editor_or_a_web_page_is_read(content):
    assert only_pair(a=content) == only_pair(a=SHOP.combined)


def test_der_files_are_read():
    issuer = ssl.PEM_cert_to_DER_cert(SHOP.intermediates.decode())
    assert only_pair(a=SHOP.der, b=issuer, c=key_as(SHOP, DER)) == only_pair(a=SHOP.combined)


def test_pair_has_the_names_and_dates_of_the_leaf():
    issued = issue("Shop.Example.com", "*.example.org", "a b", "a\n/etc/x", "a" * 254, "192.0.2.1", HOST)
    pair, leaf = only_pair(a=issued.combined), x509.load_pem_x509_certificate(issued.leaf)
    assert pair.names == (HOST, "*.example.org", "192.0.2.1")
    assert pair.not_before == leaf.not_valid_before_utc.timestamp()
    assert pair.not_after == leaf.not_valid_after_utc.timestamp()


def test_common_name_counts_if_there_is_no_alternative_name():
    placeholder = authority(HOST)  # as `openssl req -x509` makes it
    key = placeholder.key.private_bytes(PEM, PKCS8, serialization.NoEncryption())
    assert only_pair(a=placeholder.pem + key).names == (HOST,)


def test_key_type_is_recognized():
    for name, key in {
        "RSA": rsa_key(),
        "ECDSA": None,
        "Ed25519": ed25519.Ed25519PrivateKey.generate(),
    }.items():
        assert only_pair(a=issue(HOST, key=key).combined).key_type == name


@pytest.mark.parametrize(
    ("content", "trust"),
    [
        (issue(HOST, issuer=None).combined, Trust.SELF_SIGNED),
        (issue(HOST, issuer=authority("(STAGING) R1", ROOT_CA)).combined, Trust.STAGING),
        (SHOP.leaf + SHOP.key, Trust.NO_ISSUER),
        (SHOP.leaf + ROOT_CA.pem + SHOP.key, Trust.NO_ISSUER),
        (SHOP.leaf + authority("test intermediate", ROOT_CA).pem + SHOP.key, Trust.NO_ISSUER),
        (issue(HOST, issuer=ROOT_CA).combined + ROOT_CA.pem, Trust.CHAINED),
    ],
    ids=["self-signed", "staging", "leaf only", "root only", "issuer's namesake", "signed by the root"],
)
def test_trust_depends_on_the_issuer_in_the_chain(content, trust):
    assert only_pair(a=content).trust is trust


def test_chain_in_the_certificates_own_file_is_not_extended():
    assert only_pair(a=SHOP.combined, ca=ROOT_CA.pem).pem.startswith(SHOP.chain + b"-----BEGIN PRIVATE")


def test_renewed_intermediate_is_preferred():
    expired = authority("test intermediate", ROOT_CA, days=(-9, -1), key=INTERMEDIATE_CA.key)
    for issuers in (expired.pem + SHOP.intermediates, SHOP.intermediates + expired.pem):
        assert only_pair(a=SHOP.leaf + SHOP.key, b=issuers).pem == SHOP.chain + key_as(SHOP)


def test_authority_is_not_served_even_with_its_key():
    key = INTERMEDIATE_CA.key.private_bytes(PEM, PKCS8, serialization.NoEncryption())
    found = inventory(a=SHOP.combined, ca=SHOP.intermediates + key, other=authority("other").pem)
    assert (list(found.pairs), found.problems) == ([Path("a")], {})


def damaged_rsa_key(number: str) -> bytes:
    """Return a key in DER, in which one bit of one private number is wrong."""
    value = getattr(rsa_key().private_numbers(), number)
    right, wrong = (each.to_bytes((value.bit_length() + 7) // 8) for each in (value, value ^ 2))
    der = rsa_key().private_bytes(DER, TRADITIONAL, serialization.NoEncryption())
    return der.replace(right, wrong)


def signed_with_sha1() -> bytes:
    """Return a certificate and its key. The library refuses to sign with SHA-1, so the OID is replaced."""
    issued = issue(HOST, issuer=authority("RSA", ROOT_CA, key=rsa_key()))
    pkcs1 = bytes.fromhex("2a864886f70d0101")
    return (
        ssl.DER_cert_to_PEM_cert(issued.der.replace(pkcs1 + b"\x0b", pkcs1 + b"\x05")).encode() + issued.key
    )


BAD_FILES = {
    "SHA-1": signed_with_sha1,
    "incomplete": lambda: SHOP.combined[:-40],
    "not in PEM format": lambda: b"<html>",
    "in UTF-8": lambda: SHOP.combined.decode().encode("utf-16"),
    "key is missing": lambda: SHOP.chain,
    "does not belong": lambda: SHOP.chain + issue(HOST).key,
    "certificate is damaged": lambda: SHOP.combined.replace(b"MII", b"AAA", 1),
    "key is damaged": lambda: SHOP.chain + SHOP.key.replace(b"MH", b"AA", 1),
    "key is encrypted": lambda: SHOP.chain + key_as(SHOP, password=b"x"),
    "without a passphrase": lambda: SHOP.chain + key_as(SHOP, form=TRADITIONAL, password=b"x"),
    "names no host": lambda: issue().combined,
    "1024 bits": lambda: issue(HOST, key=rsa.generate_private_key(65537, 1024)).combined,
    "224 bits": lambda: (
        issue(HOST, issuer=authority("weak", ROOT_CA, key=ec.generate_private_key(ec.SECP224R1()))).combined
    ),
    "not supported": lambda: issue(HOST, key=ed448.Ed448PrivateKey.generate()).combined,
}


@pytest.mark.parametrize("reason", BAD_FILES)
def test_bad_file_is_a_problem(reason):
    assert reason in inventory(a=BAD_FILES[reason]()).problems[Path("a")]


@pytest.mark.parametrize("number", ["p", "q", "d", "dmp1", "dmq1", "iqmp"])
def test_damaged_rsa_key_is_a_problem(number):
    found = inventory(a=issue(HOST, key=rsa_key()).chain, key=damaged_rsa_key(number))
    assert (found.pairs, "damaged" in found.problems[Path("key")]) == ({}, True)


def test_file_that_ends_within_the_chain_is_rejected():
    for length in range(1, len(SHOP.intermediates.strip())):
        found = inventory(a=SHOP.leaf + SHOP.intermediates[:length])
        assert found.problems == {Path("a"): "the file is incomplete"}


@given(st.integers(0, len(SHOP.der) - 1), st.integers(0, 255))
@pytest.mark.filterwarnings("ignore")  # the library warns about some values that it still accepts
def test_any_damage_to_a_certificate_gives_a_result(position, value):
    damaged = SHOP.der[:position] + bytes([value]) + SHOP.der[position + 1 :]
    found = inventory(a=damaged, b=SHOP.intermediates, c=SHOP.key)
    assert Path("a") in {**found.pairs, **found.problems}
