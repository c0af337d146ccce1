"""Lamport clocks, which order messages without wall clocks (Lamport 1978; Serf `lamport.go`).

Serf starts each of its three clocks at 1, so that 0 can mean "never". A clock advances past every time that
it sees in a message ("witnesses"). One forged time could exhaust the clock's 64 bits, so each message may
advance the clock only by a limited amount.
"""

from gossip.errors import RemoteProtocolError
from gossip.wire.serf_messages import MAX_U64

LAST_TIME = MAX_U64 - 1
"""The highest time that a message may carry. It leaves room for a peer to advance its clock by one."""

MAX_TIME_AHEAD = 2**32
"""How far ahead of the local clock a message's time may be.

The clocks of connected members differ only by the messages sent since they last heard from each other. When
two clusters merge, their clocks can differ by all the messages that either has ever sent, and 2^32 allows for
one message per second for 136 years. With this limit, exhausting a clock takes 2^32 forged messages.
"""

MAX_JOIN_TIME = 2**63
"""The highest time that this node adopts from a cluster that it is joining.

It would take years of forged messages to push a cluster's clocks above this value, so a cluster under attack
can still be joined.
"""


class LamportClock:
    """A counter that stays ahead of every time it has witnessed. It saturates at `LAST_TIME`."""

    __slots__ = ("time",)

    def __init__(self, last: int = 0) -> None:
        """Resume after `last`, the last time of the previous run, but no later than `LAST_TIME`."""
        self.time = min(last + 1, LAST_TIME)

    @property
    def latest(self) -> int:
        """The highest time that a message may currently carry."""
        return min(self.time + MAX_TIME_AHEAD, LAST_TIME)

    @property
    def latest_in_push_pull(self) -> int:
        """The highest time that a push/pull may currently carry.

        This is one less than `latest`. Push/pull state is not rebroadcast, so other members do not see its
        times, and they must still be able to accept this node's next message.
        """
        return self.latest - 1

    def increment(self) -> int:
        """Return the time to put on an outgoing message, and advance the clock by one."""
        stamp = self.time
        self.time = min(stamp + 1, LAST_TIME)
        return stamp

    def witness(self, time: int) -> None:
        """Advance the clock past `time`, which was seen in a message.

        Raises:
            RemoteProtocolError: `time` is more than `MAX_TIME_AHEAD` ahead, or is the largest 64-bit number,
                which no clock could advance past.
        """
        self.time = self.after(time)

    def after(self, time: int) -> int:
        """Return the value that `witness(time)` would set, without changing the clock.

        Raises like `witness`.
        """
        if time < self.time:
            return self.time  # most messages carry an older time
        return self._past(time, self.latest)

    def witness_push_pull(self, time: int) -> None:
        """Advance the clock past `time`, which was seen in a push/pull.

        Raises:
            RemoteProtocolError: `time` is greater than `latest_in_push_pull`.
        """
        if time >= self.time:
            self.time = self._past(time, self.latest_in_push_pull)

    def join(self, time: int) -> None:
        """Advance the clock past `time`, which comes from a cluster that this node is joining.

        Raises:
            RemoteProtocolError: `time` is greater than both `MAX_JOIN_TIME` and `latest`.
        """
        if time >= self.time:
            self.time = self._past(time, max(self.latest, MAX_JOIN_TIME))

    def _past(self, time: int, latest: int) -> int:
        if time > latest:
            raise RemoteProtocolError(
                f"lamport time {time} is too far ahead of {self.time}: expected at most {latest}"
            )
        return min(time + 1, LAST_TIME)
