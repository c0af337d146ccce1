"""Records the configuration changes of one simulated load balancer, and finds the unnecessary ones.

A *swap* is a step that changes the configured servers. A step that only drains servers is not a swap. The
real load balancer may combine several swaps into one reload if they fall within `min_reload_interval`.

A swap counts as *undone* if all of these are true:

- It removed a member that really was a server, or added a member that was not.
- A later swap restores the earlier line.
- The member's process did not change between the two swaps: it was not restarted, and it has the same status
  and registration.

A typical case is a server that is removed and added again although its process never stopped. Lost messages
are no excuse: a member that was cut off and came back was removed unnecessarily.

A backend is *emptied by failures alone* if a swap removes its last servers, and all of them were failed or
absent.
"""

from collections.abc import Callable, Iterator
from itertools import groupby

from msgspec import Struct

from gossip.serf.members import MemberStatus
from lb.policy.decision import Change, PlanStep, Reason
from lb.policy.plan import Plan, Registration, ServerKey

Line = tuple[str, str, int, int]
"""Backend, host, port and weight of one server."""


class MemberProcess(Struct, frozen=True):
    """The true state of a member's process at one time, independent of what others believe."""

    life: int  # how many times the process has been started
    status: MemberStatus  # the status according to the process itself; NONE if it is not running
    registration: Registration | None  # the server that it advertises, or None


class Swap(Struct, frozen=True):
    """One change of the configured servers."""

    at: float  # simulation time in seconds
    size: int  # the number of configured servers afterwards
    changes: tuple[Change, ...]


class _Edit(Struct, frozen=True):
    """The effect of one swap on one server's line; None means no line."""

    swap: int
    before: Line | None
    process: MemberProcess

    def is_undone_by(self, later: "_Edit", after: Line | None) -> bool:
        """Return whether the edit `later`, which results in the line `after`, undoes this edit."""
        was_wrong = (self.before is not None) is (self.process.registration is not None)
        return was_wrong and self.before == after and self.process == later.process


class SwapHistory:
    """All swaps of one load balancer, across its restarts."""

    def __init__(self) -> None:
        self.swaps: list[Swap] = []
        self.undone: set[int] = set()  # indexes of `swaps`
        self.emptied = 0  # backends emptied by failures alone
        self._edits: dict[ServerKey, list[_Edit]] = {}

    def record(self, step: PlanStep, process_of: Callable[[str], MemberProcess], at: float) -> None:
        """Record `step` if it is a swap. `process_of` returns the current true state of a member."""
        if step.before.digest == step.after.digest:
            return
        self.emptied += sum(1 for _ in _emptied_by_failures(step))
        before, after = _lines(step.before), _lines(step.after)
        for key in sorted(before.keys() | after.keys()):
            if before.get(key) != after.get(key):
                edit = _Edit(len(self.swaps), before.get(key), process_of(key[0]))
                edits = self._edits.setdefault(key, [])
                self.undone.update(e.swap for e in edits if e.is_undone_by(edit, after.get(key)))
                edits.append(edit)
        self.swaps.append(Swap(at, len(after), step.decision.changes))


def _lines(plan: Plan) -> dict[ServerKey, Line]:
    return {s.key: (s.backend, s.host, s.port, s.weight) for s in plan.servers}


def _emptied_by_failures(step: PlanStep) -> Iterator[str]:
    reasons = {change.key: change.reason for change in step.decision.changes}
    filled = {backend.name for backend in step.after.backends if backend.servers}
    for name, servers in groupby(step.before.servers, lambda server: server.backend):
        if name not in filled and all(reasons.get(s.key) in (Reason.FAILED, Reason.ABSENT) for s in servers):
            yield name
