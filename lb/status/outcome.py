"""What HAProxy does with its servers after an operator's command, and why.

A command only records a wish. The last server of a backend is not drained, and a server that is undrained may
still be DOWN or drained by its own host. So each command waits briefly for HAProxy, reads its statistics, and
reports those.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

import trio

from gossip.drain.holds import Phase
from gossip.serf.members import MemberStatus
from lb.controller import Controller
from lb.haproxy.api.command_socket import HAProxyError, NotListeningError
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.target import SyncTarget
from lb.policy.explain import ALSO, statements
from lb.policy.page_drains import GRACE_PERIOD
from lb.policy.plan import Server
from lb.policy.rotation import Cause, Exclusion, hold_exclusion
from lb.policy.view import ServerName, Servers, ServerView, Traffic
from lb.status.command_results import SEE_STATUS, CommandOutcome, FreezeResult, ServerGroup
from lb.status.reporter import StatusReporter
from lb.status.server_history import failure_text

SETTLE_TIMEOUT = 2.0
"""Seconds that HAProxy has to apply server states and finish first health checks before a report."""
POLL_INTERVAL = 0.05
LAST_SERVER = (
    "its backend would have fewer working servers than min_servers; the drain takes effect when another "
    "server is UP, so start or undrain one"
)
NOT_APPLIED = "HAProxy has not applied the change yet; check with 'gossip-lb status'"
STICKY = "clients with its sticky cookie still reach it"
_REASONS = {
    Traffic.STANDBY: "it is a backup server, and another server of its backend is in use",
    Traffic.NO_WEIGHT: (
        "its weight is 0; check the member's weight tag, its agent check, and HAProxy's 'set weight {server}'"
    ),
    Traffic.MAINTENANCE: (
        "it is in maintenance in HAProxy; send 'set server {server} state ready' to the admin socket"
    ),
    Traffic.DRAINED: (
        "it was drained in HAProxy by a command or a check; send 'set server {server} state ready' "
        "to the admin socket, or see what the check reports"
    ),
}


class Outcomes:
    """Reads the outcome of commands from this balancer's HAProxy."""

    def __init__(
        self,
        controller: Controller,
        applier: ConfigApplier,
        target: SyncTarget,
        overview: StatusReporter,
    ) -> None:
        self._controller = controller
        self._applier = applier
        self._admin_states = target.admin_states
        self._observer = target.haproxy.observer
        self._overview = overview

    async def of_member(self, member: str) -> CommandOutcome:
        """Return whether the servers of `member` get requests, compared with the operator's last command."""

        def backends() -> set[str]:
            servers = self._controller.decisions.plan.servers
            return {server.backend for server in servers if server.member == member}

        try:
            rows = await self._settled_servers(backends)
        except HAProxyError as error:
            return CommandOutcome(unknown=f"cannot read HAProxy's statistics: {error}; {SEE_STATUS}")
        plan = self._controller.decisions.plan
        planned = plan.server_by_name
        names = [name for name, server in planned.items() if server.member == member]
        names += [name for name in plan.unplanned(rows) if name.server.partition(":")[0] == member]
        if not names:
            return CommandOutcome(no_server=self._why_no_server(member))
        is_drained = member in self._controller.decisions.drained_members
        results: dict[ServerName, tuple[bool, str | Traffic]] = {}
        for name in names:
            row = rows.get(name)
            if row is None:
                results[name] = False, "" if is_drained else self._why_absent()
            elif not is_drained:
                results[name] = row.traffic.gets_requests, self._why_idle(planned.get(name), row)
            elif row.traffic.gets_requests:
                results[name] = True, self._why_serving(planned.get(name))
            else:
                results[name] = False, self._remaining_clients(planned.get(name), row)
        return CommandOutcome(_grouped(results))

    def _remaining_clients(self, server: Server | None, row: ServerView) -> str:
        """Return which clients still reach a drained server, or ""."""
        if server is not None and server.key in self._controller.decisions.in_grace_period:
            return f"it serves the files of its last pages for up to {GRACE_PERIOD:.0f} s"
        return STICKY if row.cookie and row.traffic is Traffic.DRAINED else ""

    async def of_backends(self) -> FreezeResult:
        """Return whether updates are frozen, and the servers and backends that get no requests.

        Servers of weight 0 and unused backup servers are left out: they are idle by design.
        """
        backends = self._controller.decisions.plan.backend_by_name
        rows: Servers = {}
        with suppress(HAProxyError):  # the overview has the error
            rows = await self._settled_servers(lambda: backends)
        planned = self._planned()
        idle = {
            name: (False, self._why_idle(planned.get(name), row))
            for name, row in rows.items()
            if name.backend in backends and (row.is_down or row.is_drained)
        }
        status = await self._overview.read()
        return FreezeResult(
            frozen=self._applier.freeze is not None,
            idle=_grouped(idle),
            unserved=status.unserved,
            on_backup=status.on_backup,
            statistics_error=status.statistics_error,
        )

    async def _settled_servers(self, backends: Callable[[], Collection[str]]) -> Servers:
        """Return the servers once nothing in `backends` is about to change, or after `SETTLE_TIMEOUT`.

        Raises:
            HAProxyError: HAProxy does not answer.
        """
        with trio.move_on_after(SETTLE_TIMEOUT):
            was_settled = False
            while True:
                start = trio.current_time()
                # A health check that has just ended can change the decision, so settled twice is required.
                await self._controller.review()
                try:
                    rows = (await self._observer.view()).servers
                    is_settled = await self._is_settled(rows, backends())
                    if is_settled and was_settled:
                        return rows
                    was_settled = is_settled
                except NotListeningError:
                    raise  # the admin socket stays open during a reload, so HAProxy is not running
                except HAProxyError:
                    pass  # a reload may be under way
                # With a thousand servers a poll is slow: leave half of the time for applying the command.
                await trio.sleep(max(POLL_INTERVAL, trio.current_time() - start))
        return (await self._observer.view()).servers

    async def _is_settled(self, rows: Servers, backends: Collection[str]) -> bool:
        manual = await self._admin_states.set_by_operator()
        drained_by_us, wanted = await self._admin_states.set_by_policy(), self._admin_states.drained
        missing = (name for name in self._planned() if name.backend in backends and name not in rows)
        if self._applier.freeze is None and any(missing):
            return False
        for name, row in rows.items():
            if name.backend not in backends or name in manual:
                continue
            is_drained = row.is_drained and name in drained_by_us
            is_pending = row.is_usable if name in wanted else is_drained
            if is_pending or row.check.is_undecided:
                return False
        return self._awaited_handovers(rows).isdisjoint(backends)

    def _awaited_handovers(self, rows: Servers) -> set[str]:
        """Return the backends in which a drained member serves next to a member that is not drained.

        The policy trusts a server that has just come only after a moment, and completes the drain then.
        """
        drained = self._controller.decisions.drained_members
        usable = [server for name, server in self._planned().items() if name in rows and rows[name].is_usable]
        kept = {server.backend for server in usable if server.member in drained}
        return kept & {server.backend for server in usable if server.member not in drained}

    def _planned(self) -> Mapping[ServerName, Server]:
        return self._controller.decisions.plan.server_by_name

    def _why_no_server(self, member: str) -> str:
        decisions = self._controller.decisions
        if refusal := decisions.refused().get(member):
            return refusal
        known = decisions.members.get(member)
        if known is None or known.status is not MemberStatus.ALIVE:
            return "its agent is not running or not reachable; start the agent"
        if decisions.backends_of(member):
            holds = [hold_exclusion(hold) for hold in known.holds if not hold.is_waiting]
            return statements(holds or [Exclusion(Cause.HOST_DRAIN)], member)
        return "it offers no service for this balancer's backends"

    def _why_absent(self) -> str:
        problem = self._applier.freeze or self._applier.status.problem
        return f"HAProxy does not have it ({problem})" if problem else NOT_APPLIED

    def _why_serving(self, server: Server | None) -> str:
        """Return why a server that the operator has drained gets requests."""
        if server is None:
            remedy = self._applier.freeze or "see 'gossip-lb status'"
            return f"it is in HAProxy but not in the plan, so gossip-lb does not drain it ({remedy})"
        return LAST_SERVER if server.key in self._controller.decisions.last_servers else NOT_APPLIED

    def _why_idle(self, server: Server | None, row: ServerView) -> str | Traffic:
        """Return why a server gets no requests and what helps, "" if the server gets requests.

        If HAProxy's state is the only reason, return that state, for which `_REASONS` has the text.
        While gossip-lb keeps a server out, the advice never is to make it ready in HAProxy.
        """
        if row.traffic.gets_requests:
            return ""
        exclusions = [] if server is None else self._exclusions(server)
        reasons = [statements(exclusions, server.member)] if server is not None and exclusions else []
        # A deploy marks its server down until it passes a new check.
        is_deploying = any(each.cause is Cause.DEPLOY for each in exclusions)
        if row.is_down and not is_deploying:
            reasons.append(_why_down(row))
        return ALSO.join(reasons) if reasons else row.traffic

    def _exclusions(self, server: Server) -> list[Exclusion]:
        """Return why gossip-lb keeps requests away from `server`, and any deploy that awaits its check."""
        decisions = self._controller.decisions
        member = decisions.members.get(server.member)
        holds = member.holds_of(server) if member is not None and member.is_present else []
        checking = [hold_exclusion(hold) for hold in holds if hold.phase is Phase.CHECKING]
        return [*decisions.exclusions(server.key), *checking]


def _why_down(row: ServerView) -> str:
    if failure := failure_text(row):
        return f"HAProxy reports it DOWN ({failure}); start or repair the application"
    return "HAProxy reports it DOWN until its next health check; check with 'gossip-lb status'"


def _grouped(results: Mapping[ServerName, tuple[bool, str | Traffic]]) -> tuple[ServerGroup, ...]:
    names: dict[tuple[bool, str | Traffic], list[str]] = defaultdict(list)
    for name, result in sorted(results.items()):
        names[result].append(str(name))
    return tuple(_group(*result, each) for result, each in names.items())


def _group(gets_requests: bool, reason: str | Traffic, names: list[str]) -> ServerGroup:
    if isinstance(reason, Traffic):  # with a single server, the command in the text can be pasted
        reason = _REASONS[reason].format(server="BACKEND/SERVER" if names[1:] else names[0])
    return ServerGroup(gets_requests, reason, len(names), tuple(names))
