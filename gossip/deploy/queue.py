"""Waits for a deploy's turn: the host's side of the protocol in `gossip.drain.turns`.

The load balancers decide the order among hosts, and what is cancelled. The deploys of one host run one at a
time, in the order of their start, and a later deploy of another release replaces those that still wait.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gossip.deploy.balancers import Poll
from gossip.deploy.host import PRESENT, ClusterView
from gossip.deploy.outcome import Result, RolloutError
from gossip.deploy.steps import Steps, reasons
from gossip.drain.hold_query import MAX_KNOWN_FAILURES, Question, Verdict
from gossip.drain.holds import Hold, Phase, Target, holds_in
from gossip.drain.turns import Deploy, Turn, turn

VIEW_INTERVAL = 0.25
"""Seconds between two reads of the agent's member list, which cost the cluster nothing."""
ASK_INTERVAL = 4.0
"""Seconds after which a waiting deploy asks the load balancers again, even if it has seen no deploy end."""


class Queue:
    """One deploy's position in the queues of its backends, and among the other deploys of its own host."""

    def __init__(self, steps: Steps, hold: Hold, view: ClusterView) -> None:
        """Take the new `hold`, which is not published yet, and note the deploys that began before it."""
        self._steps = steps
        self._deadline = steps.host.now() + steps.options.turn_timeout
        self._since = hold.since
        self._earlier = {hold.id for hold in holds_in(view.me.tags)}
        self._failed_earlier = {hold.id for hold in holds_in(view.me.tags) if hold.phase is Phase.FAILED}
        failed = [
            hold.id
            for member in view.others
            for hold in holds_in(member.tags)
            if hold.phase is Phase.FAILED or member.status not in PRESENT
        ]
        known = (*sorted(self._earlier), *failed)
        self._known_failures = known if len(known) <= MAX_KNOWN_FAILURES else None

    def require_wanted(self, view: ClusterView) -> None:
        """Raise `RolloutError` if the deploy was ended, has lost its operator, is replaced, or is unsafe."""
        steps, own = self._steps, self._steps.own.hold
        steps.own.require_hold(view)
        if steps.host.is_output_closed():
            raise RolloutError(Result.CANCELLED, "cancelled, because its output has been closed")
        for other in holds_in(view.me.tags):
            if other.id not in self._failed_earlier and _may_still_run(other, steps.targets):
                reason = (
                    f"cancelled, because the command of the killed deploy {other.id} may still be running"
                )
                raise RolloutError(Result.CANCELLED, reason)
            if own is not None and other.id not in self._earlier and _replaces(other, own, self._since):
                reason = f"cancelled, because a later deploy of {other.release} on this host replaces it"
                raise RolloutError(Result.CANCELLED, reason)

    async def wait(self, hold: Hold) -> Hold:
        """Publish `hold`, which must be claiming or waiting, and return it once its claim is confirmed."""
        steps = self._steps
        steps.enter("turn")
        while True:
            await steps.own.advance(hold)
            view = await steps.held_view()
            others = [each for each in holds_in(view.me.tags) if each.overlaps(hold.targets)]
            # An earlier deploy that lets other hosts go first goes to the end of the queue. So must this.
            since = max((each.since + 1 for each in others if self._follows(each)), default=0)
            if since > hold.since:
                hold = replace(hold, since=since)
                continue
            verdict, ahead = await self._turn(hold, others)
            if verdict is Turn.FREE and hold.phase is Phase.CLAIMING:
                return hold
            if steps.host.now() >= self._deadline:
                waited = f"{steps.options.turn_timeout:g} s (--turn-timeout)"
                reason = f"other deploys were still ahead after {waited}: see 'gossip-lb status'"
                raise RolloutError(Result.NOT_STARTED, reason)
            if verdict is Turn.FREE:
                hold = hold.in_phase(Phase.CLAIMING)
            elif verdict is Turn.TAKEN:
                await steps.own.advance(hold := hold.in_phase(Phase.WAITING))
                await self._wait_for_progress(view, ahead)
            else:
                await steps.host.sleep(VIEW_INTERVAL)

    def _follows(self, other: Hold) -> bool:
        return other.id in self._earlier and other.is_in_progress

    async def _turn(self, hold: Hold, on_this_host: list[Hold]) -> tuple[Turn, int]:
        """Return the turn, and how many deploys must end first."""
        steps = self._steps
        poll = steps.poll(Question.TURN, hold.targets, self._known_failures)
        verdict, ahead = turn(Deploy("", hold), [Deploy("", each) for each in on_this_host], limit=1)
        if verdict is Turn.TAKEN:
            steps.say(f"waiting for deploy {ahead[0].hold.id} of {ahead[0].hold.services}", "this host")
            await self._wait_for_rejection(poll)
        if verdict is not Turn.FREE:
            return verdict, len(ahead)
        deadline = steps.host.now() + steps.options.drain_timeout
        while True:
            await steps.ask_to_start(poll)
            if queued := list(poll.having(Verdict.QUEUED).values()):
                steps.say(queued[0].reason, "waiting")
                return Turn.TAKEN, max(report.ahead for report in queued)
            if not poll.pending:
                steps.require_balancers(poll, Result.NOT_STARTED)
                if hold.phase is Phase.CLAIMING:
                    steps.log_warnings(poll)
                return Turn.FREE, 0
            steps.say(reasons(poll.pending), "waiting")
            if steps.host.now() >= deadline:
                reason = f"the start of this deploy was not confirmed ({reasons(poll.pending)})"
                raise RolloutError(Result.NOT_STARTED, reason)

    async def _wait_for_rejection(self, poll: Poll) -> None:
        """Give the load balancers time to cancel this deploy, which must wait on its own host anyway."""
        deadline = self._steps.host.now() + ASK_INTERVAL
        while poll.pending.keys() - poll.having(Verdict.QUEUED).keys() and self._steps.host.now() < deadline:
            await self._steps.ask_to_start(poll)

    async def _wait_for_progress(self, before: ClusterView, count: int) -> None:
        """Wait until `count` deploys have ended or one has failed, but no longer than `ASK_INTERVAL`."""
        host, running = self._steps.host, {hold.id for hold in _holds(before) if hold.is_in_progress}
        deadline = min(self._deadline, host.now() + ASK_INTERVAL)
        while host.now() < deadline:
            await host.sleep(VIEW_INTERVAL)
            holds = [hold for hold in _holds(await self._steps.held_view()) if hold.id in running]
            has_failure = any(hold.phase is Phase.FAILED for hold in holds)
            if has_failure or len(running) - len(holds) >= count:
                return


def _may_still_run(other: Hold, targets: Sequence[Target]) -> bool:
    """Return whether `other` is a killed deploy of some of `targets`. Only those fail without a reason."""
    was_killed = other.phase is Phase.FAILED and not other.reason
    return was_killed and other.overlaps(targets)


def _replaces(other: Hold, own: Hold, since: int) -> bool:
    """Return whether `other`, a hold of the same host, replaces the deploy `own`, which began at `since`."""
    if other.phase is Phase.CLAIMING:  # the load balancers may still reject it
        return False
    is_later = other.is_in_progress and (other.since, other.id) > (since, own.id)
    return is_later and other.release not in ("", own.release) and all(map(other.includes, own.targets))


def _holds(view: ClusterView) -> Iterator[Hold]:
    for member in (view.me, *view.others):
        yield from holds_in(member.tags)
