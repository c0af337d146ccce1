"""Waits for a deploy's turn: the host's side of the protocol in `gossip.drain.turns`."""

from collections.abc import Iterator

from gossip.drain.hold_query import MAX_KNOWN_FAILURES, Question, Verdict
from gossip.drain.holds import Hold, Phase, holds_in
from gossip.drain.host import PRESENT, ClusterView
from gossip.drain.outcome import Result, RolloutError
from gossip.drain.steps import Steps, reasons
from gossip.drain.turns import Deploy, Turn, turn

VIEW_INTERVAL = 0.25
"""Seconds between two reads of the agent's member list, which cost the cluster nothing."""
ASK_INTERVAL = 4.0
"""Seconds after which a waiting deploy asks the load balancers again, even if it has seen no deploy end."""


class Queue:
    """One deploy's place in the queues of its backends, and among the other deploys of its own host."""

    def __init__(self, steps: Steps, view: ClusterView) -> None:
        """Note the failures in `view`. They happened before this deploy started, and do not cancel it."""
        self._steps = steps
        self._deadline = steps.host.now() + steps.options.turn_timeout
        failed = tuple(
            hold.id
            for member in (view.me, *view.others)
            for hold in holds_in(member.tags)
            if hold.phase is Phase.FAILED or member.status not in PRESENT
        )
        self._known_failures = failed if len(failed) <= MAX_KNOWN_FAILURES else None

    async def wait(self, hold: Hold) -> Hold:
        """Publish `hold`, which must be claiming or waiting, and return it once its claim is confirmed."""
        steps = self._steps
        steps.enter("turn")
        while True:
            await steps.own.publish(hold)
            view = await steps.held_view()
            verdict, ahead = self._turn_on_this_host(hold, view)
            if verdict is Turn.FREE:
                verdict, ahead = await self._turn_in_cluster(hold)
            if verdict is Turn.FREE and hold.phase is Phase.CLAIMING:
                return hold
            if steps.host.now() >= self._deadline:
                waited = f"{steps.options.turn_timeout:g} s (--turn-timeout)"
                raise RolloutError(Result.NOT_STARTED, f"no turn after {waited}: see 'gossip-lb status'")
            if verdict is Turn.FREE:
                hold = hold.in_phase(Phase.CLAIMING)
            elif verdict is Turn.TAKEN:
                await steps.own.publish(hold := hold.in_phase(Phase.WAITING))
                await self._wait_for_progress(view, ahead)
            else:
                await steps.host.sleep(VIEW_INTERVAL)

    def _turn_on_this_host(self, hold: Hold, view: ClusterView) -> tuple[Turn, int]:
        """Return the turn among this host's deploys of the same service, and how many must end first."""
        others = [each for each in holds_in(view.me.tags) if each.overlaps(hold.targets)]
        failed = [each for each in others if each.phase is Phase.FAILED]
        if self._known_failures is not None and any(each.id not in self._known_failures for each in failed):
            raise RolloutError(Result.CANCELLED, "cancelled, because another deploy on this host has failed")
        verdict, ahead = turn(Deploy("", hold), [Deploy("", each) for each in others], limit=1)
        if verdict is Turn.TAKEN:
            self._steps.say(f"waiting for deploy {ahead[0].hold.id} of {ahead[0].hold.services}", "this host")
        return verdict, len(ahead)

    async def _turn_in_cluster(self, hold: Hold) -> tuple[Turn, int]:
        """Return the turn according to the load balancers, and how many deploys must end first."""
        steps = self._steps
        poll = steps.poll(Question.TURN, hold.targets, self._known_failures)
        deadline = steps.host.now() + steps.options.drain_timeout
        while True:
            await poll.ask(await steps.held_view())
            for report in poll.having(Verdict.CANCELLED).values():
                raise RolloutError(Result.CANCELLED, f"cancelled, because {report.reason}")
            if queued := list(poll.having(Verdict.QUEUED).values()):
                steps.say(queued[0].reason, "waiting")
                return Turn.TAKEN, max(report.ahead for report in queued)
            if not poll.pending:
                steps.require_balancers(poll, Result.NOT_STARTED)
                return Turn.FREE, 0
            steps.say(reasons(poll.pending), "waiting")
            if steps.host.now() >= deadline:
                raise RolloutError(
                    Result.NOT_STARTED, f"the turn was not confirmed ({reasons(poll.pending)})"
                )

    async def _wait_for_progress(self, before: ClusterView, count: int) -> None:
        """Wait until `count` deploys have ended or one has failed, but no longer than `ASK_INTERVAL`."""
        host, running = self._steps.host, set(_ids(before, is_failed=False))
        deadline = min(self._deadline, host.now() + ASK_INTERVAL)
        while host.now() < deadline:
            await host.sleep(VIEW_INTERVAL)
            view = await self._steps.held_view()
            ended = running - set(_ids(view, is_failed=False))
            if len(ended) >= count or not ended.isdisjoint(_ids(view, is_failed=True)):
                return


def _ids(view: ClusterView, *, is_failed: bool) -> Iterator[str]:
    """Yield the IDs of all deploys in the cluster that have failed, or else of those that are in progress."""
    for member in (view.me, *view.others):
        for hold in holds_in(member.tags):
            if hold.phase is Phase.FAILED if is_failed else hold.is_in_progress:
                yield hold.id
