"""Tests for recording files: the header, size limits, atomic writes and permissions."""

import os
import stat
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from gossip.recording import recording as module
from gossip.recording.framing import RecordingError
from gossip.recording.recording import (
    FORMAT,
    MAX_WINDOWS,
    decode_recording,
    encode_recording,
    read_recording,
    recording_name,
    write_recording,
)
from gossip.version import build
from tests.unit.recording.harness import START, Recorded


def data_of(node: Recorded | None = None) -> bytes:
    recorded = node or Recorded()
    recorded.node.handle_timeout(START)
    return encode_recording(recorded.recorder.snapshot(), "2024-11-22T17:45:00Z", START)


def with_field(name: str, value: object) -> bytes:
    return msgspec.msgpack.encode(msgspec.msgpack.decode(data_of()) | {name: value})


def decode_error(data: bytes) -> str:
    with pytest.raises(RecordingError) as caught:
        decode_recording(data)
    return str(caught.value)


def test_header_identifies_the_format_version_and_node():
    header = msgspec.msgpack.decode(data_of())
    assert header["kind"] == "gossip-recording"
    assert (header["format"], header["gossip"], header["node"]) == (FORMAT, build(), "me")
    assert header["python"].startswith("3.")
    assert header["at"] == "2024-11-22T17:45:00Z"


@pytest.mark.parametrize(
    ("data", "expected_error"),
    [
        (b"", "not a flight recording"),
        (b"\x80", "not a flight recording"),
        (b"\x00" * 100, "not a flight recording"),
        (b"\x91" * 5000, "not a flight recording"),
        (with_field("kind", "pickle"), "not a flight recording"),
        (with_field("state", [1]), "not a flight recording"),
        (with_field("stretches", [{"inputs": 1}]), "not a flight recording"),
        (
            with_field("format", FORMAT + 1),
            f"it has format {FORMAT + 1}: this version reads formats up to {FORMAT}",
        ),
        (with_field("stretches", []), "it has 0 windows: expected 1 to"),
        (with_field("stretches", [{"inputs": b"", "digest": b""}] * (MAX_WINDOWS + 1)), "windows: expected"),
    ],
)
def test_invalid_recording_is_rejected(data, expected_error):
    assert expected_error in decode_error(data)


def test_maximum_number_of_windows_is_accepted():
    decode_recording(with_field("stretches", [{"inputs": b"", "digest": b""}] * MAX_WINDOWS))


@given(st.data())
def test_corrupted_file_either_decodes_or_raises_recording_error(data):
    changed = bytearray(data_of())
    changed[data.draw(st.integers(0, len(changed) - 1))] = data.draw(st.integers(0, 255))
    with suppress(RecordingError):
        decode_recording(bytes(changed))


def test_file_size_is_limited(tmp_path, monkeypatch):
    data = data_of()
    path = tmp_path / "x"
    path.write_bytes(data)
    monkeypatch.setattr(module, "MAX_RECORDING_BYTES", len(data))
    assert decode_recording(read_recording(path)).node == "me"
    path.write_bytes(data + b"\0")
    assert "longer than" in decode_error(path.read_bytes())
    with pytest.raises(ConfigError, match="longer than"):
        read_recording(path)


def test_file_is_readable_only_by_its_owner(tmp_path):
    before = os.umask(0)
    try:
        write_recording(tmp_path / "x", b"data")
    finally:
        os.umask(before)
    assert stat.S_IMODE((tmp_path / "x").stat().st_mode) == 0o600
    assert (tmp_path / "x").read_bytes() == b"data"


def test_existing_file_is_replaced_and_made_private(tmp_path):
    path = tmp_path / "x"
    path.write_bytes(b"old")
    path.chmod(0o644)
    write_recording(path, b"new")
    assert path.read_bytes() == b"new"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_symlink_is_replaced_and_not_followed(tmp_path):
    victim = tmp_path / "victim"
    victim.write_bytes(b"precious")
    (tmp_path / "x").symlink_to(victim)
    write_recording(tmp_path / "x", b"new")
    assert victim.read_bytes() == b"precious"


def test_failed_write_leaves_no_file_behind(tmp_path, monkeypatch):
    def no_space(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", no_space)
    with pytest.raises(OSError, match="No space left"):
        write_recording(tmp_path / "x", b"data")
    assert list(tmp_path.iterdir()) == []


def test_missing_directory_is_an_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        write_recording(tmp_path / "none" / "x", b"data")


@pytest.mark.parametrize(
    ("node", "name"),
    [
        ("web-1.example_x", "gossip-web-1.example_x-T.recording"),
        ("../etc/passwd", "gossip-.._etc_passwd-T.recording"),
        ("a b;c\udcff", "gossip-a_b_c_-T.recording"),
        ("", "gossip-node-T.recording"),
    ],
)
def test_node_name_is_sanitized_in_the_file_name(node, name):
    assert recording_name(node, "T") == name
    assert Path(recording_name(node, "T")).name == recording_name(node, "T")
