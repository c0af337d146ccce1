"""Buffers join and leave intents about members that are not known yet (Serf `serf.go`, recentIntents).

An intent can arrive before the alive message that introduces its member. The newest intent for each name is
kept for a limited time, and is applied when the member appears.
"""

from msgspec import Struct

from gossip.wire.serf_messages import JoinIntent, LeaveIntent

Intent = JoinIntent | LeaveIntent


def overrides(intent: Intent, known: Intent) -> bool:
    """Return whether `intent` supersedes `known`. The later intent wins; on a tie, a join beats a leave.

    Only the member itself sends its join intents, and it never uses the same time for a join and a leave. A
    leave with the same time must therefore be a force-leave from a peer that missed the join. If the join
    were ignored, the member would stay in `leaving` forever.
    """
    if intent.ltime == known.ltime:
        return isinstance(intent, JoinIntent) and isinstance(known, LeaveIntent)
    return intent.ltime > known.ltime


class Heard(Struct, frozen=True, gc=False):
    """A buffered intent and its arrival time in monotonic seconds."""

    intent: Intent
    at: float


class RecentIntents(Struct, eq=False):
    """The newest intent for each unknown member. Holds up to `limit` intents, for `timeout` seconds each."""

    _limit: int
    _timeout: float
    _by_name: dict[str, Heard] = {}

    def __len__(self) -> int:
        """Return the number of buffered intents."""
        return len(self._by_name)

    def offer(self, intent: Intent, now: float) -> bool:
        """Store `intent` if it is the newest for its member; return whether it was stored.

        If the buffer is full, the oldest entry is dropped.
        """
        known = self._by_name.get(intent.node)
        if known is not None and not overrides(intent, known.intent):
            return False
        self._by_name.pop(intent.node, None)
        if len(self._by_name) >= self._limit:
            del self._by_name[next(iter(self._by_name))]
        self._by_name[intent.node] = Heard(intent, now)
        return True

    def time_of(self, name: str) -> int:
        """Return the Lamport time of the intent stored for `name`, or 0 if there is none."""
        heard = self._by_name.get(name)
        return heard.intent.ltime if heard else 0

    def take(self, name: str) -> Intent | None:
        """Remove and return the intent stored for `name`, or return None if there is none."""
        heard = self._by_name.pop(name, None)
        return heard.intent if heard else None

    def expire(self, now: float) -> None:
        """Drop the intents that are older than the timeout."""
        old = [name for name, heard in self._by_name.items() if now - heard.at > self._timeout]
        for name in old:
            del self._by_name[name]
