"""Tests of encryption and key management, including vectors produced by memberlist."""

import subprocess
import sys
from base64 import b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError, LocalProtocolError, RemoteProtocolError
from gossip.wire.keyring import OVERHEAD, PADDED, UNPADDED, Keyring, fingerprint
from tests.unit.wire.padding import encrypt_as
from tests.unit.wire.recorded import load, parametrized

K16, K24, K32 = b"a" * 16, b"b" * 24, b"c" * 32
NONCE = bytes(range(12))
VERSIONS = (PADDED, UNPADDED)


@pytest.mark.parametrize("entry", **parametrized(load("encryption")))
def test_encryption_and_decryption_match_go(entry):
    ring = Keyring([bytes.fromhex(entry["key_hex"])])
    payload, aad = bytes.fromhex(entry["hex"]), bytes.fromhex(entry["aad_hex"])
    plaintext = bytes.fromhex(entry["decoded"]["plaintext_hex"])
    assert ring.decrypt(payload, aad) == plaintext
    assert encrypt_as(ring, payload[0], payload[1:13], plaintext, aad) == payload


@given(
    st.sampled_from([K16, K24, K32]),
    st.sampled_from(VERSIONS),
    st.binary(max_size=100),
    st.binary(max_size=20),
)
def test_encryption_round_trips(key, version, plaintext, aad):
    ring = Keyring([key])
    assert ring.decrypt(encrypt_as(ring, version, NONCE, plaintext, aad), aad) == plaintext


def test_overhead_is_what_encryption_adds():
    assert len(Keyring([K16]).encrypt(NONCE, b"", b"")) == OVERHEAD == Keyring.overhead
    assert len(encrypt_as(Keyring([K16]), PADDED, NONCE, b"", b"")) == 45


def test_the_first_key_encrypts_and_every_key_decrypts():
    both = Keyring([K16, K32])
    assert Keyring([K16]).decrypt(both.encrypt(NONCE, b"x", b""), b"") == b"x"
    assert both.decrypt(Keyring([K32]).encrypt(NONCE, b"y", b""), b"") == b"y"


def test_adding_a_key_twice_stores_it_once():
    ring = Keyring([K16])
    ring.add(K32)
    ring.add(K16)
    assert ring.keys == (K16, K32)


def test_using_a_key_moves_it_to_the_front():
    ring = Keyring([K16, K24, K32])
    ring.use(K32)
    assert ring.keys == (K32, K16, K24)
    assert Keyring([K32]).decrypt(ring.encrypt(NONCE, b"x", b""), b"") == b"x"


def test_using_a_key_that_is_not_installed_is_rejected():
    with pytest.raises(LocalProtocolError, match=r"^Requested key is not in the keyring$"):
        Keyring([K16]).use(K32)


def test_remove_deletes_a_key_and_ignores_an_unknown_one():
    ring = Keyring([K16, K24])
    ring.remove(K24)
    ring.remove(K32)
    assert ring.keys == (K16,)


def test_removing_the_primary_key_is_rejected():
    ring = Keyring([K16, K24])
    with pytest.raises(LocalProtocolError, match=r"^Removing the primary key is not allowed$"):
        ring.remove(K16)
    assert ring.keys == (K16, K24)


@pytest.mark.parametrize("length", [0, 15, 17, 31, 33])
def test_keys_have_16_24_or_32_bytes(length):
    with pytest.raises(LocalProtocolError, match=r"^key size must be 16, 24 or 32 bytes$"):
        Keyring([b"k" * length])


def test_a_keyring_needs_at_least_one_key():
    with pytest.raises(LocalProtocolError, match="at least one key"):
        Keyring([])


def test_keys_are_read_from_base64():
    texts = [b64encode(key).decode() for key in (K32, K16)]
    assert Keyring.from_base64([texts[0] + "\n", texts[1]]).keys == (K32, K16)


@pytest.mark.parametrize("text", ["not base64", "YQ", "schlüssel", "YWJj"])
def test_an_invalid_key_is_reported_with_its_position(text):
    with pytest.raises(ConfigError, match=r"^encryption key 2: expected base64 of 16, 24 or 32 bytes, got "):
        Keyring.from_base64([b64encode(K16).decode(), text])


def test_an_empty_key_list_is_a_config_error():
    with pytest.raises(ConfigError, match=r"^cannot use the encryption keys: .*at least one key"):
        Keyring.from_base64([])


def test_repr_does_not_show_the_keys():
    assert repr(Keyring([K16, K24])) == "<Keyring of 2>"


@pytest.mark.parametrize("nonce", [NONCE[1:], NONCE + b"x"])
def test_encrypt_requires_a_12_byte_nonce(nonce):
    with pytest.raises(LocalProtocolError, match=f"cannot encrypt: nonce of {len(nonce)} bytes, expected 12"):
        Keyring([K16]).encrypt(nonce, b"x", b"")


@pytest.mark.parametrize("payload", [b"", b"\x02" + bytes(44)])
def test_an_unknown_version_is_rejected(payload):
    with pytest.raises(
        RemoteProtocolError, match=f"unknown encryption version {payload[:1].hex() or 'missing'}"
    ):
        Keyring([K16]).decrypt(payload, b"")


@pytest.mark.parametrize(("version", "shortest"), [(UNPADDED, 29), (PADDED, 45)])
def test_a_payload_shorter_than_its_overhead_is_rejected(version, shortest):
    ring = Keyring([K16])
    assert ring.decrypt(encrypt_as(ring, version, NONCE, b"", b""), b"") == b""
    with pytest.raises(
        RemoteProtocolError, match=f"payload of {shortest - 1} bytes: expected at least {shortest}"
    ):
        ring.decrypt(bytes((version,)) + bytes(shortest - 2), b"")


@pytest.mark.parametrize("version", VERSIONS)
def test_a_changed_payload_or_label_or_key_is_rejected(version):
    ring = Keyring([K16])
    payload = encrypt_as(ring, version, NONCE, b"hello", b"label")
    changed = [
        payload[:index] + bytes((payload[index] ^ 4,)) + payload[index + 1 :] for index in range(len(payload))
    ]
    for attempt in changed[1:]:
        with pytest.raises(RemoteProtocolError, match="the peer uses a different key"):
            ring.decrypt(attempt, b"label")
    with pytest.raises(RemoteProtocolError, match="unknown encryption version"):
        ring.decrypt(changed[0], b"label")
    for keys, aad in ((ring, b"other"), (Keyring([K24, K32]), b"label")):
        with pytest.raises(RemoteProtocolError, match="the peer uses a different key"):
            keys.decrypt(payload, aad)


def test_a_decryption_failure_lists_the_installed_keys():
    payload = Keyring([K16]).encrypt(NONCE, b"hello", b"")
    tried = f"{fingerprint(K24)}, {fingerprint(K32)}"
    with pytest.raises(RemoteProtocolError, match=rf"\(installed: {tried}\)"):
        Keyring([K24, K32]).decrypt(payload, b"")


def test_opened_with_is_the_key_that_decrypted_the_latest_payload():
    ring = Keyring([K24, K16])
    assert ring.opened_with == K24
    ring.decrypt(Keyring([K16]).encrypt(NONCE, b"hello", b""), b"")
    assert ring.opened_with == K16
    ring.decrypt(ring.encrypt(NONCE, b"hello", b""), b"")
    assert ring.opened_with == K24


def test_fingerprints_are_short_and_distinct():
    names = {fingerprint(key) for key in (K16, K24, K32)}
    assert len(names) == 3
    assert all(len(name) == 8 for name in names)


@pytest.mark.parametrize("end", [b"\x00", b"\x11", b"\xff", b"\x02\x01\x02"])
def test_invalid_padding_is_rejected(end):
    ring = Keyring([K16])
    block = bytes(16 - len(end)) + end
    unpadded = ring.encrypt(NONCE, block, b"")
    with pytest.raises(RemoteProtocolError, match="broken padding"):
        ring.decrypt(b"\x00" + unpadded[1:], b"")


def test_cryptography_is_imported_when_a_ring_is_made_and_not_before():
    program = """
import sys
from gossip.wire import codec, packet, serf_codec, stream
from gossip.wire.keyring import Keyring

before = "cryptography" in sys.modules
Keyring([bytes(16)])
print(before, "cryptography" in sys.modules)
"""
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60
    )
    assert done.stdout == "False True\n"
