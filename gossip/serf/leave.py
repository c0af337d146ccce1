"""The state machine for leaving the cluster gracefully (Serf `serf.go`, Leave; docs/protocol 5.10).

A leave goes through these stages:

1. `ANNOUNCING`: Serf's leave intent is broadcast, so that peers expect this node to stop responding.
2. `ANNOUNCED`: the node is still a full member, and waits for the driver. The driver can use this time to
   drain traffic.
3. `DEPARTING`: memberlist's leave message is broadcast, which makes peers mark the node as left.
4. `LINGERING`: the node keeps responding briefly, while the leave message propagates.
5. `OUT`: the leave is complete.

Each stage that waits for a broadcast has a timeout. A timeout moves on to the next stage; it never aborts the
leave.

A Go Serf agent reports a member as failed if the leave message overtakes the leave intent. Stage 1 therefore
lasts until gossip has taken the intent to nearly all members. If every member gets the intent directly (see
`gossip.serf.direct`), the node waits only for `INTENT_HEAD_START`.
"""

from collections.abc import Callable
from enum import Enum, auto

from msgspec import Struct

from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect, LeaveAnnounced, LeaveFinished
from gossip.serf.intents import Intents
from gossip.swim.timers import Deadlines, Timer


class LeaveStageLate(Timer, frozen=True, gc=False):
    """Timer for the timeout of the current leave stage."""


LEAVE = LeaveStageLate()

INTENT_TOKEN = -1
"""Broadcast token of the leave intent. It is negative so that it cannot clash with the tokens of commands."""
LEAVE_BROADCAST_TOKEN = -2
"""Broadcast token of memberlist's leave message."""
IGNORED_INTENT_TOKEN = -3
"""Broadcast token of a leave intent that every member also gets directly, so that no stage waits for it."""
INTENT_HEAD_START = 0.25
"""Gossip intervals between a leave intent that every member gets directly and the leave message."""


class LeaveStage(Enum):
    """The stages of a graceful leave, in order."""

    IN = auto()
    """The node is not leaving."""
    ANNOUNCING = auto()
    """The leave intent is being broadcast."""
    ANNOUNCED = auto()
    """The leave intent has been broadcast. The driver may still be draining traffic."""
    DEPARTING = auto()
    """Memberlist's leave message is being broadcast."""
    LINGERING = auto()
    """The leave message has been sent. The node still responds to peers that have not received it yet."""
    OUT = auto()
    """The node has left."""


class GracefulLeave(Struct, eq=False):
    """Moves this node through the stages of a graceful leave."""

    _config: SerfConfig
    _intents: Intents
    _deadlines: Deadlines
    _emit: Callable[[Effect], None]
    stage: LeaveStage = LeaveStage.IN

    def begin(self, now: float, *, has_company: bool, is_direct: bool = False) -> None:
        """Start the leave, unless it has already started.

        The leave intent is broadcast only if another member is alive (`has_company`). `is_direct` means that
        the caller also sends the intent to every member.
        """
        if self.stage is not LeaveStage.IN:
            return
        self.stage = LeaveStage.ANNOUNCING
        if not has_company:
            self._intents.announce_leave(0, now)
            self.advance(now)
        elif is_direct:
            self._intents.announce_leave(IGNORED_INTENT_TOKEN, now)
            self._wait(INTENT_HEAD_START * self._config.swim.gossip_interval, now)
        else:
            self._intents.announce_leave(INTENT_TOKEN, now)
            self._wait(self._config.broadcast_timeout, now)

    def depart(self, now: float, *, has_company: bool) -> bool:
        """Enter `DEPARTING`; return whether the caller must now broadcast memberlist's leave message.

        The caller sends the message with `LEAVE_BROADCAST_TOKEN`. If no other member is alive, that broadcast
        would never finish, so the caller must call `end` itself.
        """
        if self.stage not in (LeaveStage.ANNOUNCING, LeaveStage.ANNOUNCED):
            return False
        self.stage = LeaveStage.DEPARTING
        if has_company:
            self._wait(self._config.broadcast_timeout, now)
        else:
            self._deadlines.cancel(LEAVE)
        return True

    def broadcast_finished(self, token: int, now: float) -> bool:
        """Advance if the current stage was waiting for `token`; return whether it is a leave token."""
        if (token, self.stage) in (
            (INTENT_TOKEN, LeaveStage.ANNOUNCING),
            (LEAVE_BROADCAST_TOKEN, LeaveStage.DEPARTING),
        ):
            self.advance(now)
        return token in (INTENT_TOKEN, IGNORED_INTENT_TOKEN, LEAVE_BROADCAST_TOKEN)

    def advance(self, now: float) -> None:
        """Move to the next stage, because the current stage's broadcast finished or its timeout expired."""
        self._deadlines.cancel(LEAVE)
        if self.stage is LeaveStage.ANNOUNCING:
            self.stage = LeaveStage.ANNOUNCED
            self._emit(LeaveAnnounced())
        elif self.stage is LeaveStage.DEPARTING:
            self.stage = LeaveStage.LINGERING
            self._wait(self._config.leave_propagate_delay, now)
        else:
            assert self.stage is LeaveStage.LINGERING
            self.end()

    def end(self) -> None:
        """Complete the leave."""
        self.stage = LeaveStage.OUT
        self._emit(LeaveFinished())

    def _wait(self, seconds: float, now: float) -> None:
        self._deadlines.set(LEAVE, now + seconds)
