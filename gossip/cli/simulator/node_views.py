"""Records what each node believes during a simulated run. The timeline and the SVG image show this data.

Two series are recorded for each node:

- Its `Accuracy`: the most serious difference between the node's view and the agents that are really running.
- Its `Belief` about one selected member (``--about``).
"""

from collections.abc import Sequence
from enum import IntEnum

from gossip.serf.effects import Effect, MemberEvent, MemberReaped, MemberSuspected, SuspicionConfirmed
from gossip.serf.members import MemberStatus
from gossip.sim.host import Host
from gossip.sim.observer import Observer


class Belief(IntEnum):
    """The state that one node has for another member."""

    UNKNOWN = 0
    ALIVE = 1
    SUSPECT = 2
    LEAVING = 3
    LEFT = 4
    FAILED = 5


class Accuracy(IntEnum):
    """The most serious error in a node's view, in increasing severity. `DOWN` means that no agent runs."""

    DOWN = 0
    RIGHT = 1
    """The node lists exactly the running agents as alive."""
    BEHIND = 2
    """The node does not know a running agent yet, or has not noticed yet that an agent has stopped."""
    SUSPICIOUS = 3
    """The node suspects a running agent, or lists it as leaving."""
    WRONG = 4
    """The node lists a running agent as failed or left."""


_BELIEF_BY_STATUS = {
    MemberStatus.ALIVE: Belief.ALIVE,
    MemberStatus.LEAVING: Belief.LEAVING,
    MemberStatus.LEFT: Belief.LEFT,
    MemberStatus.FAILED: Belief.FAILED,
}
_ACCURACY_IF_RUNNING = {
    Belief.UNKNOWN: Accuracy.BEHIND,
    Belief.ALIVE: Accuracy.RIGHT,
    Belief.SUSPECT: Accuracy.SUSPICIOUS,
    Belief.LEAVING: Accuracy.SUSPICIOUS,
    Belief.LEFT: Accuracy.WRONG,
    Belief.FAILED: Accuracy.WRONG,
}
_ACCURACY_IF_STOPPED = {
    Belief.UNKNOWN: Accuracy.RIGHT,
    Belief.ALIVE: Accuracy.BEHIND,
    Belief.SUSPECT: Accuracy.BEHIND,
    Belief.LEAVING: Accuracy.BEHIND,
    Belief.LEFT: Accuracy.RIGHT,
    Belief.FAILED: Accuracy.RIGHT,
}

Changes = list[tuple[float, int]]
"""A time series: (time, new value) pairs in chronological order."""


class Beliefs(Observer):
    """An observer that fills the time series `accuracy` and `about` during a run."""

    def __init__(self, about: str = "") -> None:
        self.accuracy: dict[str, Changes] = {}
        self.about: dict[str, Changes] = {}  # each node's belief about the selected member
        self.notes: list[tuple[float, str]] = []
        self._subject = about
        self._beliefs: dict[str, dict[str, Belief]] = {}  # the current beliefs of each running node
        # Per node: how many members contribute to each accuracy level.
        self._counts: dict[str, list[int]] = {}

    def started(self, host: Host, now: float) -> None:
        """Record that the agent on `host` is running and does not know any members yet."""
        self._set_running(host.name, now, is_up=True)

    def stopped(self, host: Host, now: float) -> None:
        """Record that the agent on `host` has stopped, and discard its beliefs."""
        self._set_running(host.name, now, is_up=False)

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Update the beliefs of `host` from the member events in `effects`."""
        for effect in effects:
            if isinstance(effect, MemberEvent):
                self._set_belief(host.name, effect.member.name, _belief_after(effect), now)

    def happened(self, what: str, now: float) -> None:
        """Record a command or a fault."""
        self.notes.append((now, what))

    def _set_running(self, name: str, now: float, *, is_up: bool) -> None:
        for observer, beliefs in self._beliefs.items():
            belief = beliefs.get(name, Belief.UNKNOWN)
            counts = self._counts[observer]
            counts[self._accuracy(name, belief)] -= 1
            counts[(_ACCURACY_IF_RUNNING if is_up else _ACCURACY_IF_STOPPED)[belief]] += 1
        if is_up:
            self._beliefs[name] = {}
            self._counts[name] = counts = [0] * len(Accuracy)
            counts[Accuracy.BEHIND] = len(self._beliefs)
        else:
            self._beliefs.pop(name, None)
            self._counts.pop(name, None)
            _append_if_changed(self.about.setdefault(name, []), now, -1)
            _append_if_changed(self.accuracy.setdefault(name, []), now, Accuracy.DOWN)
        for observer in self._beliefs:
            self._record(observer, now)

    def _set_belief(self, observer: str, name: str, belief: Belief, now: float) -> None:
        beliefs, counts = self._beliefs[observer], self._counts[observer]
        counts[self._accuracy(name, beliefs.get(name, Belief.UNKNOWN))] -= 1
        counts[self._accuracy(name, belief)] += 1
        beliefs[name] = belief
        self._record(observer, now)

    def _accuracy(self, name: str, belief: Belief) -> Accuracy:
        return (_ACCURACY_IF_RUNNING if name in self._beliefs else _ACCURACY_IF_STOPPED)[belief]

    def _record(self, observer: str, now: float) -> None:
        counts = self._counts[observer]
        worst = max((level for level in Accuracy if counts[level] > 0), default=Accuracy.RIGHT)
        _append_if_changed(self.accuracy.setdefault(observer, []), now, worst)
        belief = self._beliefs[observer].get(self._subject, Belief.UNKNOWN)
        _append_if_changed(self.about.setdefault(observer, []), now, belief)


def _belief_after(effect: MemberEvent) -> Belief:
    if isinstance(effect, MemberSuspected | SuspicionConfirmed):
        return Belief.SUSPECT
    if isinstance(effect, MemberReaped):
        return Belief.UNKNOWN
    return _BELIEF_BY_STATUS[effect.member.status]


def _append_if_changed(changes: Changes, now: float, value: int) -> None:
    if not changes or changes[-1][1] != value:
        changes.append((now, value))
