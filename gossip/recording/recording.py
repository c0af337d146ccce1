"""The file format of a flight recording: one msgpack map with a header, the node's state and its inputs.

A recording contains a node's state and everything that peers and operators sent to it: names, addresses,
tags, and the payloads of user events and queries. It contains no encryption keys or auth tokens. The node
sees keys only in Serf's internal queries, and `gossip.recording.redaction` removes those payloads. Files are
created readable only by their owner.
"""

from __future__ import annotations

import platform
from collections.abc import Iterator
from math import inf
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from gossip.recording.events import Table, read_member
from gossip.recording.framing import RecordingError, as_recording_error, unpack_rows
from gossip.recording.inputs import RecordedCall, StepReader
from gossip.recording.recorder import RecorderSnapshot
from gossip.recording.state_codec import digest
from gossip.system.atomic_file import replace_file
from gossip.system.safe_read import read_bounded

FORMAT = 2
"""The format version that is written. All earlier formats can still be read."""
WRITERS_OF_FORMAT_1 = " of commit 931629c or earlier"
"""Describes the writer of a format 1 file, because that format does not store the commit."""
MAX_RECORDING_BYTES = 256 * 1024 * 1024
"""Maximum size of a recording that will be read."""
MAX_WINDOWS = 16
SUFFIX = ".recording"


class RecordedWindow(Struct, frozen=True):
    """One window of a recording: its encoded inputs, and the digest of the node's state at its end."""

    inputs: bytes
    digest: bytes


class Recording(Struct, frozen=True, kw_only=True, tag_field="kind", tag="gossip-recording"):
    """The contents of a recording file.

    `at` is the wall-clock time of the dump (ISO 8601), and `now` is the same moment on the node's monotonic
    clock.

    All later versions can read every field except `state`. That field is used only for exact replay, by the
    version that wrote it.
    """

    format: int = FORMAT
    gossip: str
    python: str
    node: str
    at: str
    now: float
    members: bytes = b""
    """The member table at the start, with one row per member (see `gossip.recording.events`)."""
    stretches: tuple[RecordedWindow, ...]
    state: bytes = b""

    @property
    def writer(self) -> str:
        """A description of the version that wrote the recording, for use in messages."""
        return f"gossip {self.gossip}" + (WRITERS_OF_FORMAT_1 if self.format == 1 else "")

    def first_table(self) -> Table:
        """Return the members at the start, by name. Raises RecordingError if the table is corrupt."""
        with as_recording_error("the member table is corrupt"):
            return {member.name: member for member in map(read_member, unpack_rows(self.members))}

    def steps(self, until: float | None = None) -> Iterator[RecordedCall]:
        """Yield the recorded inputs with their member events, up to `until` seconds after the first input.

        Raises:
            RecordingError: an input is corrupt.
        """
        until = inf if until is None else until
        reader = StepReader()
        began = None
        for stretch in self.stretches:
            for step in reader.read(stretch.inputs):
                began = step.now if began is None else began
                if step.now is not None and began is not None and step.now - began > until:
                    return
                yield step


class _Header(Struct):
    format: int


def encode_recording(snapshot: RecorderSnapshot, at: str, now: float) -> bytes:
    """Return the contents of a recording file. See `Recording` for `at` and `now`.

    This hashes the saved states, which is slow for a large cluster, so call it in a thread.
    """
    digests = map(digest, snapshot.later_states)
    return msgspec.msgpack.encode(
        Recording(
            gossip=snapshot.gossip,
            python=platform.python_version(),
            node=snapshot.node.encode("utf-8", "backslashreplace").decode(),
            at=at,
            now=now,
            members=snapshot.start.members,
            state=snapshot.start.state,
            stretches=tuple(map(RecordedWindow, snapshot.inputs, digests)),
        )
    )


def decode_recording(data: bytes) -> Recording:
    """Decode the contents of a recording file.

    Raises:
        RecordingError: the data is not a recording, is corrupt or too large, or has an unsupported format.
    """
    if len(data) > MAX_RECORDING_BYTES:
        raise RecordingError(f"it is longer than {MAX_RECORDING_BYTES} bytes")
    try:
        header = msgspec.msgpack.decode(data, type=_Header)
        if not 1 <= header.format <= FORMAT:
            raise RecordingError(f"it has format {header.format}: this version reads formats up to {FORMAT}")
        recording = msgspec.msgpack.decode(data, type=Recording)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RecordingError(f"it is not a flight recording: {error}") from None
    if not 1 <= len(recording.stretches) <= MAX_WINDOWS:
        raise RecordingError(f"it has {len(recording.stretches)} windows: expected 1 to {MAX_WINDOWS}")
    return _upgraded(recording) if recording.format == 1 else recording


def _upgraded(old: Recording) -> Recording:
    """Convert a format 1 recording to the current format."""
    from gossip.recording import format_1  # imported lazily, because agents never read recordings

    with as_recording_error("it is corrupt"):
        members, windows = format_1.upgraded(old.state, [stretch.inputs for stretch in old.stretches])
    stretches = (
        replace(stretch, inputs=inputs) for stretch, inputs in zip(old.stretches, windows, strict=True)
    )
    return replace(old, members=members, stretches=tuple(stretches))


def read_recording(path: Path) -> bytes:
    """Return the contents of the file at `path`.

    Raises:
        ConfigError: the file cannot be read, is too large, or is not a regular file.
    """
    return read_bounded(path, "recording", MAX_RECORDING_BYTES)


def write_recording(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read.

    Raises:
        OSError: the file cannot be written; no partial file is left behind.
    """
    replace_file(path, data, prefix=f".{path.name}.", durable=True)


def recording_name(node: str, at: str) -> str:
    """Return a file name for a dump of `node` at time `at`. The name is safe to use in shells and paths."""
    safe = "".join(char if char.isalnum() or char in "-_." else "_" for char in node) or "node"
    stamp = "".join(char for char in at if char.isalnum())
    return f"gossip-{safe}-{stamp}{SUFFIX}"
