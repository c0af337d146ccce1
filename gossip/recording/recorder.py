"""The flight recorder, which keeps a node's recent inputs in a bounded amount of memory.

`RecordedNode` wraps a `SerfNode` for its driver. Each call that changes the node is encoded to bytes before
it is executed. As bytes, the recorded inputs are compact, immutable and invisible to the garbage collector.

Inputs are collected in windows, and each window starts with a snapshot of the node's state. When the current
window is full, a new one is started and only the full one is kept with it. So once the first window has
filled up, a recording always covers at least one full window.

`gossip.recording.replay` replays the result.
"""

from collections.abc import Callable, Sequence
from inspect import signature
from typing import cast
from zlib import crc32

from msgspec import Struct

from gossip.recording.events import KINDS, event_row, member_row
from gossip.recording.framing import pack_row, plain_values
from gossip.recording.inputs import (
    COMMANDS,
    EFFECTS,
    HANDLE_TIMEOUT,
    NEXT_DEADLINE,
    RECEIVE_PACKET,
    VERBS,
    plain,
)
from gossip.recording.redaction import HIDDEN, USER, redacted, redacted_query
from gossip.recording.state_codec import dump_state
from gossip.serf.effects import Effect, MemberEvent, PushPullReceived, QueryAnswered, QueryReceived
from gossip.serf.node import SerfNode
from gossip.swim.effects import MessageRejected, SendPacket
from gossip.version import build
from gossip.wire.address import Address

_NEXT_DEADLINE_ROW = pack_row((NEXT_DEADLINE,))

MAX_INPUTS = 20_000
"""Maximum number of calls in a window. That is several minutes in an idle cluster of 1,000 members."""
MAX_INPUT_BYTES = 2 * 1024 * 1024
"""Size limit for a window's inputs. The last call may exceed the limit, by at most one push/pull."""


class WindowStart(Struct, frozen=True):
    """A snapshot of the node at the start of a window.

    `members` can be read by all later versions. `state` can be restored only by a compatible version.
    """

    members: bytes
    state: bytes


class Window(Struct, frozen=True):
    """A snapshot of the node, and the inputs that followed it."""

    start: WindowStart
    inputs: bytes


class RecorderSnapshot(Struct, frozen=True):
    """An immutable copy of everything that has been recorded, with the oldest window first."""

    node: str
    gossip: str  # the version of gossip that made the recording
    start: WindowStart  # the start of the first window
    inputs: tuple[bytes, ...]
    later_states: tuple[bytes, ...]  # the node's state at the end of each window


class Recorder:
    """Stores the current and the previous window of one node's inputs."""

    def __init__(
        self, node: SerfNode, *, max_inputs: int = MAX_INPUTS, max_bytes: int = MAX_INPUT_BYTES
    ) -> None:
        self.renewals = 0
        self._gossip = build()  # read this now, because an upgrade may replace the files while the agent runs
        self._node = node
        self._max_inputs = max_inputs
        self._max_bytes = max_bytes
        self._past: tuple[Window, ...] = ()
        self._start = _start(node)
        self._inputs = bytearray()
        self._count = 0

    def write(self, row: bytes) -> None:
        """Record a call that is about to be made. If the current window is full, start a new one first."""
        if self._count >= self._max_inputs or len(self._inputs) >= self._max_bytes:
            self._start_new_window()
        self._count += 1
        self._inputs += row

    def write_outcome(self, row: bytes) -> None:
        """Record the effects of the preceding calls. This never starts a new window."""
        self._count += 1
        self._inputs += row

    def snapshot(self) -> RecorderSnapshot:
        """Return the recorded windows and the node's current state, without changing the node."""
        windows = (*self._past, Window(self._start, bytes(self._inputs)))
        return RecorderSnapshot(
            node=self._node.name,
            gossip=self._gossip,
            start=windows[0].start,
            inputs=tuple(window.inputs for window in windows),
            later_states=(*(window.start.state for window in windows[1:]), dump_state(self._node)),
        )

    def _start_new_window(self) -> None:
        start = _start(self._node)
        # Discard the oldest window only after the new start has been taken.
        self._past = (Window(self._start, bytes(self._inputs)),)
        self._start, self._inputs, self._count = start, bytearray(), 0
        self.renewals += 1


def _start(node: SerfNode) -> WindowStart:
    return WindowStart(
        b"".join([pack_row(member_row(member)) for member in node.members()]), dump_state(node)
    )


class RecordedNode:
    """A proxy for `SerfNode` that records each call that changes the node."""

    def __init__(self, node: SerfNode, recorder: Recorder) -> None:
        self._node = node
        self._write = recorder.write
        self._write_outcome = recorder.write_outcome
        self._deadline_is_known = False
        self._handle_packet = node.receive_packet
        for number, verb in enumerate(COMMANDS, NEXT_DEADLINE + 1):
            setattr(self, verb, self._recorded(number, getattr(node, verb)))

    def __getattr__(self, name: str) -> object:
        """Forward all other attributes, which do not change the node, without recording them."""
        return getattr(self._node, name)

    def receive_packet(self, parts: Sequence[bytes], source: Address, now: float) -> None:
        """See `SerfNode`."""
        recorded = parts
        for part in parts:
            if part[:1] == USER:
                recorded = [*map(redacted, parts)]
                break
        self._deadline_is_known = False
        self._write(pack_row((RECEIVE_PACKET, tuple(recorded), source.host, source.port, now)))
        self._handle_packet(parts, source, now)

    def handle_timeout(self, now: float) -> None:
        """See `SerfNode`."""
        self._deadline_is_known = False
        self._write(pack_row((HANDLE_TIMEOUT, now)))
        self._node.handle_timeout(now)

    def next_deadline(self) -> float:
        """See `SerfNode`. The first call after an input is recorded, because it may drop cancelled timers."""
        if not self._deadline_is_known:
            self._deadline_is_known = True
            self._write(_NEXT_DEADLINE_ROW)
        return self._node.next_deadline()

    def effects(self) -> list[Effect]:
        """See `SerfNode`. Records the member events, and a checksum of all effects for replays to verify."""
        drained = self._node.effects()
        if drained:
            total, events = outcome(drained)
            self._write_outcome(pack_row((EFFECTS, total, events) if events else (EFFECTS, total)))
        return drained

    def _recorded(self, number: int, call: Callable[..., object]) -> Callable[..., object]:
        names = tuple(signature(call).parameters)
        redactors = HIDDEN.get(VERBS[number], {})

        def write_and_call(*args: object, **kwargs: object) -> object:
            self._deadline_is_known = False
            arguments = {**dict(zip(names, args, strict=False)), **kwargs}
            for name, redact in redactors.items():
                arguments[name] = redact(arguments[name])
            recorded = {name: plain(value) for name, value in arguments.items()}
            self._write(pack_row((number, recorded)))
            return call(*args, **kwargs)

        return write_and_call


def record(node: SerfNode, recorder: Recorder) -> SerfNode:
    """Return a proxy for `node` that writes every input to `recorder`."""
    return cast("SerfNode", RecordedNode(node, recorder))


def outcome(effects: Sequence[Effect]) -> tuple[int, list[tuple[object, ...]]]:
    """Return a CRC-32 of `effects`, and the rows of the member events among them.

    The checksum depends on the order of the effects, and excludes redacted data.
    """
    total = 0
    events = []
    for effect in effects:
        if type(effect) is SendPacket:
            for part in effect.parts:
                total = crc32(redacted(part), total)
            total = crc32(effect.to.host.encode(), total) ^ effect.to.port
        elif type(effect) in KINDS:
            events.append(event_row(cast("MemberEvent", effect)))
            total = crc32(pack_row(events[-1]), total)
        else:
            total = crc32(pack_row((type(effect).__name__, _checksum_fields(effect))), total)
    return total, events


def _checksum_fields(effect: Effect) -> object:
    if isinstance(effect, PushPullReceived):
        return len(effect.nodes), effect.left, effect.initiated  # the rows are already in the input
    if isinstance(effect, MessageRejected):
        return effect.source  # the reason may quote redacted bytes
    if isinstance(effect, QueryAnswered):
        return effect.token, effect.origin, len(effect.payload)
    if isinstance(effect, QueryReceived):
        effect = QueryReceived(redacted_query(effect.query))
    return plain_values(effect)
