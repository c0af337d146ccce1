"""Lists the holds of all members for display, and records when holds begin, change their phase and end.

`gossip.drain.holds` explains what a hold is. The agent bases no decisions on this module.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from gossip.drain.holds import Hold, Kind, Phase, holds_in
from gossip.drain.releases import deploy_state, rollback_advice, rollback_release
from gossip.serf.members import MemberStatus
from gossip.text.shell import command_line, operands

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from gossip.drain.releases import DeployState
    from gossip.ipc.overview_bodies import HoldEvent, HoldOverview
    from gossip.serf.members import SerfMember

MAX_HOLD_EVENTS = 50
"""Maximum number of hold events that are remembered. The oldest event is dropped first."""
ENDED = "ended"
"""The value of `phase` in the event that records the end of a hold."""
_PHASE_TEXTS = {
    Phase.WAITING: "waiting to start",
    Phase.CLAIMING: "waiting to start",
    Phase.DRAINING: "draining",
    Phase.RUNNING: "running its command",
    Phase.CHECKING: "checking health",
    Phase.FAILED: "failed",
}


class HoldChange(NamedTuple):
    """A hold has entered `phase`, or has `ENDED`. `at` is in seconds on the monotonic clock."""

    at: float
    member: str
    phase: str
    text: str
    is_incomplete: bool = False  # a deploy has ended without success
    services: tuple[str, ...] = ()  # those of a hold that has not ended


class HoldHistory:
    """The latest changes of holds, newest first."""

    def __init__(self) -> None:
        self._changes: deque[HoldChange] = deque(maxlen=MAX_HOLD_EVENTS)
        # member name -> hold ID -> hold. Members without holds have no entry.
        self._known: dict[str, dict[str, Hold]] = {}

    def update(self, member: SerfMember, now: float) -> None:
        """Record how the holds of `member` differ from those at the previous call."""
        before = self._known.pop(member.name, {})
        after = {hold.id: hold for hold in holds_in(member.tags)} if member.has_hold else {}
        if after:
            self._known[member.name] = after
        for hold in before.values():
            if hold.id not in after:
                self._changes.appendleft(_end_of(hold, member.name, now))
        for hold in after.values():
            if hold.id not in before or describe(before[hold.id]) != describe(hold):
                services = tuple(target.service for target in hold.targets if not target.is_role)
                change = HoldChange(now, member.name, hold.phase.value, describe(hold), services=services)
                self._changes.appendleft(change)

    def events(self, to_unix_ms: Callable[[float], int]) -> tuple[HoldEvent, ...]:
        """Return the changes for the timeline. `to_unix_ms` converts a time on the monotonic clock."""
        from gossip.ipc.overview_bodies import HoldEvent  # an idle agent does not load the IPC types

        return tuple(
            HoldEvent(
                to_unix_ms(each.at), each.member, each.phase, each.text, each.is_incomplete, each.services
            )
            for each in self._changes
        )

    def forget(self, name: str) -> None:
        """Forget the holds of a member that was removed from the member list."""
        self._known.pop(name, None)


def hold_rows(members: Iterable[SerfMember]) -> tuple[HoldOverview, ...]:
    """Return the holds of `members`, as `rows_of_holds` does."""
    present = [member for member in members if member.status is not MemberStatus.LEFT]
    holds = ((member.name, member.status, holds_in(member.tags)) for member in present)
    return rows_of_holds(holds, lambda: (deploy_state(member.tags) for member in present))


def rows_of_holds(
    members: Iterable[tuple[str, MemberStatus, Iterable[Hold]]],
    states: Callable[[], Iterable[DeployState]],
) -> tuple[HoldOverview, ...]:
    """Return the holds of each named member: failed holds first, then the oldest first.

    The holds of members that have left are omitted, because no agent is there to end them. `states`
    returns the state of every member, and is called only after a deploy has failed.
    """
    from gossip.ipc.overview_bodies import HoldOverview  # an idle agent does not load the IPC types

    advice: dict[tuple[str, str], str] = {}  # each reads all members, and a release can fail on every host

    def remedy(hold: Hold, name: str, status: MemberStatus) -> str:
        if hold.phase is not Phase.FAILED or status is MemberStatus.FAILED:
            return ""
        key = (hold.services, hold.release)
        if key not in advice:
            advice[key] = rollback_advice(rollback_release(hold, states()))
        undrain = f"if this release works after all, run '{_end_command(hold, name, status)}'"
        return f"on {name}, {advice[key]}; {undrain}"

    rows = (
        HoldOverview(
            member=name,
            id=hold.id,
            kind=hold.kind.value,
            phase=hold.phase.value,
            services=hold.services,
            since=hold.since,
            text=describe(hold),
            end_command=_end_command(hold, name, status),
            is_gone=status is MemberStatus.FAILED,
            remedy=remedy(hold, name, status),
        )
        for name, status, holds in members
        if status is not MemberStatus.LEFT
        for hold in holds
    )
    return tuple(sorted(rows, key=lambda row: (row.phase != Phase.FAILED, row.since, row.member)))


def describe(hold: Hold) -> str:
    """Return a text such as "deploy of shop (v42): draining". A failure is followed by its reason."""
    is_drained = hold.kind is Kind.DRAIN and hold.phase is Phase.RUNNING  # ``gossip drain`` has no command
    text = f"{_subject(hold)}: {'drained' if is_drained else _PHASE_TEXTS[hold.phase]}"
    return f"{text}: {hold.reason}" if hold.reason else text


def _end_of(hold: Hold, member: str, now: float) -> HoldChange:
    """Return the event for a hold that was last seen as `hold`, and is gone now."""
    if hold.phase is Phase.FAILED:
        return HoldChange(now, member, ENDED, f"{_subject(hold)}: failure cleared", is_incomplete=True)
    if hold.kind is Kind.DEPLOY and hold.phase not in (Phase.RUNNING, Phase.CHECKING):
        text = f"{_subject(hold)}: cancelled before its command ran"
        return HoldChange(now, member, ENDED, text, is_incomplete=True)
    return HoldChange(now, member, ENDED, f"{_subject(hold)}: {ENDED}")


def _end_command(hold: Hold, member: str, status: MemberStatus) -> str:
    """Return a quoted command, because it has names from the network and operators paste it into a shell."""
    if status is MemberStatus.FAILED:
        return command_line("gossip", "force-leave", *operands(member))
    return hold.end_command


def _subject(hold: Hold) -> str:
    subject = f"{hold.kind} of {hold.services}"
    return f"{subject} ({hold.release})" if hold.release else subject
