"""On-demand tests of the network paths to one member.

A path check sends three pings: a small UDP ping, a UDP ping of the maximum packet size, and a TCP ping. The
results help an operator to find a network fault. The failure detector does not use them.

All three are ordinary memberlist pings (docs/protocol 1.4), so every peer acks them. The large ping is padded
with an extra field, which peers ignore.
"""

from collections.abc import Callable

from msgspec import Struct

from gossip.swim.config import SwimConfig
from gossip.swim.context import Runtime
from gossip.swim.effects import Effect, OpenStreamPing, PathsChecked
from gossip.swim.member import Member
from gossip.swim.piggyback import Piggyback
from gossip.swim.pings import Pings
from gossip.swim.timers import Timer
from gossip.wire.codec import encode, padded_ping


class PathCheckLate(Timer, frozen=True, gc=False):
    """Fires when the path check of the member `name` times out."""

    name: str


MAX_PATH_CHECKS = 32
"""How many members can be checked at the same time. Each check costs two datagrams and a TCP connection."""


class PathCheck:
    """A path check in progress: the sequence number of each ping, and which pings have been acked."""

    __slots__ = ("answered", "seqs")

    def __init__(self, seqs: tuple[int, int, int]) -> None:
        self.seqs = seqs
        self.answered = [False, False, False]


class PathChecks(Struct, eq=False):
    """All path checks in progress, by member name."""

    _config: SwimConfig
    _pings: Pings
    _piggyback: Piggyback
    _runtime: Runtime
    _emit: Callable[[Effect], None]
    _checks: dict[str, PathCheck] = {}

    def begin(self, member: Member, now: float, extra_wait: float) -> bool:
        """Send the three pings to `member`. `PathsChecked` follows within a probe interval plus `extra_wait`.

        Return False if the member is already being checked, or if too many checks are in progress.

        The large ping has the size of the largest gossip packet. Its padding is random, so that compression
        cannot shrink it.
        """
        name = member.name
        if name in self._checks or len(self._checks) >= MAX_PATH_CHECKS:
            return False
        small, full, stream = (self._pings.new(name) for _ in range(3))
        length = self._config.packet_budget - self._config.packet_overhead
        deadline = now + self._config.probe_interval + extra_wait
        self._checks[name] = PathCheck((small.seq, full.seq, stream.seq))
        self._piggyback.send_alone(member.address, encode(small))
        self._piggyback.send_alone(member.address, padded_ping(full, length, self._runtime.rng.randbytes))
        self._emit(OpenStreamPing(member.address, name, stream.seq, encode(stream), deadline))
        self._runtime.deadlines.set(PathCheckLate(name), deadline)
        return True

    def receive_ack(self, seq: int) -> None:
        """Handle a UDP or TCP ack. Ignore the ack if it does not belong to a path check."""
        for name, check in self._checks.items():
            if seq in check.seqs:
                check.answered[check.seqs.index(seq)] = True
                if all(check.answered):
                    self.finish(name)
                return

    def finish(self, name: str) -> None:
        """Emit the result for the member `name`. Called once all pings are acked, or on timeout."""
        self._runtime.deadlines.cancel(PathCheckLate(name))
        small, full, stream = self._checks.pop(name).answered
        self._emit(PathsChecked(name, small, full, stream))
