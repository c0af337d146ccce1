"""Replays a recording: restores the node's recorded state and feeds it the same inputs in the same order.

The node is deterministic, because it never reads a clock and uses only its own random number generator. It
must therefore emit the same effects and end in the same state as the original. If it does not, the replay
reports where it diverged.
"""

from __future__ import annotations

from collections.abc import Iterator
from inspect import signature
from math import inf
from typing import Any

from msgspec import ValidationError, convert
from msgspec.structs import replace

from gossip.errors import GossipError
from gossip.recording.framing import OtherVersionError, RecordingError, as_recording_error
from gossip.recording.inputs import EFFECTS, VERBS, RecordedCall, StepReader
from gossip.recording.recorder import outcome
from gossip.recording.recording import Recording
from gossip.recording.state_codec import digest, dump_state, load_state
from gossip.serf.node import SerfNode
from gossip.serf.queries import IncomingQuery, QueryRequest
from gossip.wire.address import Address
from gossip.wire.messages import PushPull

ARGUMENTS: dict[str, Any] = {
    **dict.fromkeys(("initiated", "replay", "coalesce", "prune", "met_others", "refused"), bool),
    **dict.fromkeys(("seq", "attempt", "max_attempts"), int),
    **dict.fromkeys(("now", "interval", "extra_wait"), float),
    **dict.fromkeys(("name", "reason", "peer", "error", "kind"), str),
    **dict.fromkeys(("payload", "addr"), bytes),
    **dict.fromkeys(("names", "seeds", "errors"), tuple[str, ...]),
    **dict.fromkeys(("source", "to"), Address),
    "parts": tuple[bytes, ...],
    "places": dict[str, tuple[Address, ...]],
    "query": IncomingQuery,
    "remote": PushPull,
    "request": QueryRequest,
    "tags": dict[str, str],
}
"""The type of each argument of the methods in `VERBS`. A given name has the same type in every method."""


class Replay:
    """Replays a recording, step by step."""

    def __init__(self, recording: Recording) -> None:
        """Restore the node to its state at the start of the recording.

        Raises:
            OtherVersionError: only the version that wrote the recording can restore it. The message names
                that version.
            RecordingError: the state is corrupt.
        """
        try:
            self.node: SerfNode = load_state(recording.state)
        except OtherVersionError as error:
            raise OtherVersionError(f"{error}: use {recording.writer}, which wrote the recording") from None
        self.counts = dict.fromkeys(VERBS, 0)
        self.effects = 0
        self.differences: list[str] = []  # where the replay diverged; the first entry matters most
        self.is_complete = False  # whether the whole recording was replayed
        self.began: float | None = None
        self._recording = recording
        self._reader = StepReader()

    @property
    def steps(self) -> int:
        """The number of inputs read so far."""
        return self._reader.count

    @property
    def now(self) -> float:
        """The most recent time that an input carried."""
        return self._reader.now or 0.0

    def run(self, until: float = inf) -> Iterator[RecordedCall]:
        """Replay and yield each step, up to `until` seconds after the first input.

        Raises:
            RecordingError: an input is corrupt, or makes the node raise an unexpected exception.
        """
        for number, stretch in enumerate(self._recording.stretches, 1):
            for step in self._reader.read(stretch.inputs):
                if step.now is not None:
                    self.began = step.now if self.began is None else self.began
                    if step.now - self.began > until:
                        return
                yield self._feed(step)
            with as_recording_error(f"the state after window {number} is corrupt"):
                reached = digest(dump_state(self.node))
            if reached != stretch.digest:
                self.differences.append(f"the state after window {number} differs from the recorded one")
        self.is_complete = True

    def _feed(self, step: RecordedCall) -> RecordedCall:
        self.counts[step.verb] += 1
        if step.verb == VERBS[EFFECTS]:
            with as_recording_error(f"input {step.number} produces invalid effects"):
                effects = tuple(self.node.effects())
                found, _ = outcome(effects)
            self.effects += len(effects)
            if step.checksum not in (None, found):
                self.differences.append(f"input {step.number} produces different effects")
            return replace(step, effects=effects)
        step = replace(step, effects=())
        arguments = self._typed(step)
        try:
            with as_recording_error(f"input {step.number} ({step.verb}) makes the core fail"):
                getattr(self.node, step.verb)(**arguments)
        except RecordingError:
            raise
        except GossipError as error:
            return replace(step, error=str(error))
        return step

    def _typed(self, step: RecordedCall) -> dict[str, object]:
        """Convert the recorded arguments of a call to the types that the node expects."""
        try:
            typed = {
                name: convert(value, ARGUMENTS[name], builtin_types=(bytes,))
                for name, value in step.arguments.items()
            }
            signature(getattr(self.node, step.verb)).bind(**typed)
        except KeyError as error:
            raise self._reader.broken(f"({step.verb}) has an unknown argument {error}") from None
        except (ValidationError, TypeError) as error:
            raise self._reader.broken(f"({step.verb}): {error}") from None
        return typed
