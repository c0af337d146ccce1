"""A test harness that drives a recorded node and replays its recording."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from gossip.recording.recorder import Recorder, record
from gossip.recording.recording import Recording, decode_recording, encode_recording
from gossip.recording.replay import Replay
from gossip.recording.state_codec import dump_state
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from tests.unit.serf.harness import ME, PORT, host

START = 1000.0


def new_node(seed: int = 1) -> SerfNode:
    return SerfNode(
        SerfConfig(), LocalMember(ME, host(ME), PORT, {"role": "web"}), rng=Random(seed), now=START
    )


class Recorded:
    """A node (`bare`), its recorder, and the recording proxy that a driver would use (`node`)."""

    def __init__(self, node: SerfNode | None = None, **limits: int) -> None:
        self.bare = node or new_node()
        self.recorder = Recorder(self.bare, **limits)
        self.node = record(self.bare, self.recorder)
        self.now = START

    def settle(self) -> None:
        """Drain the effects and read the next deadline, as a driver does after each input."""
        while self.node.effects():
            pass
        self.node.next_deadline()

    def advance(self, seconds: float) -> None:
        """Advance the clock, and run each timer when it is due."""
        end = self.now + seconds
        while (deadline := self.node.next_deadline()) <= end:
            self.now = max(self.now, deadline)
            self.node.handle_timeout(self.now)
            self.settle()
        self.now = end

    def dump(self) -> Recording:
        return decode_recording(encode_recording(self.recorder.snapshot(), "2024-11-22T17:45:00Z", START))

    def replayed(self) -> Replay:
        """Replay the whole recording, and return the `Replay` without checking its result."""
        replay = Replay(self.dump())
        for _ in replay.run():
            pass
        return replay

    def check(self) -> Replay:
        """Replay the recording, and assert that the effects and the final state match."""
        replay = self.replayed()
        assert replay.is_complete
        assert replay.differences == []
        assert dump_state(replay.node) == dump_state(self.bare)
        return replay


def outcome(call: Callable[[], object]) -> str:
    """Return a description of what `call` returns or raises."""
    try:
        return repr(call())
    except Exception as error:
        return f"{type(error).__name__}: {error}"
