"""Encodes a node's inputs in a stable format that all later versions can read.

A recording has one row for each call to the node. The row starts with the index of the method in `VERBS`:

    [0, parts, host, port, now]      receive_packet, with the decrypted messages
    [1, now]                         handle_timeout
    [2, checksum]                    effects, with a checksum of the returned effects
    [3]                              next_deadline
    [n, {name: value, ...}]          any other method, with its arguments by name

A row may end with a list of member events (see `gossip.recording.events`). These are usually in the rows for
`effects`.

A value is a number, a string, bytes, a list, or a map of named fields. As an exception, each member in a
push/pull is a list whose fields are in the order of `PEER_ROW`.

New methods, arguments and fields may be added, but existing ones must never be changed or reordered.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct, convert
from msgspec.structs import astuple

from gossip.recording.events import read_event
from gossip.recording.framing import RecordingError, plain_values, unpack_rows
from gossip.serf.chunked_merge import PushPullChunk
from gossip.serf.effects import Effect
from gossip.wire.messages import PushPull
from gossip.wire.serf_codec import encode_serf

VERBS = (
    "receive_packet",
    "handle_timeout",
    "effects",
    "next_deadline",
    "receive_user_message",
    "merge_remote_state",
    "stream_ping_answered",
    "announce_join",
    "begin_leave",
    "finish_leave",
    "force_leave",
    "set_tags",
    "user_event",
    "push_pull_now",
    "query",
    "respond",
    "stream_ping_failed",
    "check_paths",
    "join",
    "keep_joining",
    "remember_seeds",
    "seeds_resolved",
    "contact_ended",
    "move",
    "check_member",
    "stream_ping_accepted",
    "send_status",
)
"""The methods that change a node's state. Recordings store their indexes, so only append to this tuple."""

RECEIVE_PACKET, HANDLE_TIMEOUT, EFFECTS, NEXT_DEADLINE = range(4)
COMMANDS = VERBS[NEXT_DEADLINE + 1 :]
PEER_ROW = ("name", "addr", "port", "meta", "incarnation", "state", "versions")
"""The fields of one member in a recorded push/pull."""
MAX_TIME = 1e10
"""Upper bound for recorded times, in seconds.

No real clock reaches this value. Beyond it, adding a short interval to a float might not change the float.
"""

_PLAIN = frozenset((type(None), bool, int, float, str, bytes))


class RecordedCall(Struct, frozen=True):
    """One recorded call to the node.

    `now` is the call's time argument. If it has none, `now` is the most recent earlier time, or None if there
    has not been one.

    When a step is read from a recording, `effects` holds only the member events, and `checksum` covers all
    effects. A replay sets `effects` to all effects, and sets `error` if the node rejects the call.
    """

    number: int
    verb: str
    arguments: Mapping[str, object] = {}
    now: float | None = None
    effects: tuple[Effect, ...] = ()
    checksum: int | None = None
    error: str = ""


def plain(value: object) -> object:
    """Convert an argument of a call to the form that is stored in a recording."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, PushPull):
        # A push/pull is by far the largest input. Storing each member as a list instead of a map halves both
        # the time and the size.
        user_state = encode_serf(value.serf) if isinstance(value, PushPullChunk) else value.user_state
        return {"join": value.join, "nodes": [*map(astuple, value.nodes)], "user_state": user_state}
    return plain_values(value)


class StepReader:
    """Decodes the input rows of consecutive windows into `RecordedCall` objects."""

    def __init__(self) -> None:
        self.count = 0
        self.now: float | None = None  # time of the last input that had one

    def read(self, stream: bytes) -> Iterator[RecordedCall]:
        """Yield the steps in one window's inputs.

        Raises:
            RecordingError: an input is corrupt.
        """
        for row in unpack_rows(stream):
            self.count += 1
            try:
                step = self._step(row)
            except RecordingError:
                raise
            except Exception as error:  # an untrusted file can cause any exception
                raise self.broken(f"is corrupt: {error}") from None
            last = self.now or 0.0
            if step.now is not None and not last <= step.now < MAX_TIME:
                raise self.broken(f"has the invalid time {step.now!r:.40}: the previous input was at {last}")
            self.now = step.now
            yield step

    def broken(self, what: str) -> RecordingError:
        """Return an error about the most recently read input; `what` describes the problem."""
        return RecordingError(f"input {self.count} {what}")

    def _step(self, row: object) -> RecordedCall:
        if not isinstance(row, list) or not row or type(row[0]) is not int or not 0 <= row[0] < len(VERBS):
            raise self.broken("is not a call that this version knows")
        number, verb = row[0], VERBS[row[0]]
        if number == RECEIVE_PACKET:
            packet = convert(row, _Packet, builtin_types=(bytes,))
            source = {"host": packet.host, "port": packet.port}
            arguments = {"parts": packet.parts, "source": source, "now": packet.now}
            return self._make_step(verb, arguments, packet.events)
        if number == HANDLE_TIMEOUT:
            return self._make_step(verb, {"now": convert(row, _Timeout).now})
        if number == EFFECTS:
            taken = convert(row, _Effects, builtin_types=(bytes,))
            return self._make_step(verb, {}, taken.events, taken.checksum)
        if number == NEXT_DEADLINE:
            return self._make_step(verb, {})
        command = convert(row, _Command, builtin_types=(bytes,))
        if "remote" in command.arguments:
            command.arguments["remote"] = _remote(command.arguments["remote"])
        return self._make_step(verb, command.arguments, command.events)

    def _make_step(
        self,
        verb: str,
        arguments: dict[str, object],
        events: Sequence[object] = (),
        checksum: int | None = None,
    ) -> RecordedCall:
        now = convert(arguments["now"], float) if "now" in arguments else self.now
        return RecordedCall(self.count, verb, arguments, now, tuple(map(read_event, events)), checksum)


class _Packet(Struct, array_like=True):
    number: int
    parts: tuple[bytes, ...]
    host: str
    port: int
    now: float
    events: list[object] = []


class _Timeout(Struct, array_like=True):
    number: int
    now: float


class _Effects(Struct, array_like=True):
    number: int
    checksum: int | None
    events: list[object] = []


class _Command(Struct, array_like=True):
    number: int
    arguments: dict[str, object]
    events: list[object] = []


def _remote(raw: object) -> dict[str, object]:
    """Convert the member lists in a recorded push/pull to maps with named fields."""
    remote = convert(raw, dict[str, object], builtin_types=(bytes,))
    rows = convert(remote.get("nodes"), list[list[object]], builtin_types=(bytes,))
    return remote | {"nodes": [dict(zip(PEER_ROW, row, strict=False)) for row in rows]}
