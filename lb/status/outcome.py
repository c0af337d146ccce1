"""What HAProxy does with its servers after an operator's command, and why.

A command only records a wish. The last server of a backend is not drained, and a server that is undrained may
still be DOWN or drained by its own host. So each command waits briefly for HAProxy, reads its statistics, and
reports those.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.holds import Kind, Phase, holds_in
from gossip.serf.members import MemberStatus
from lb.haproxy.api.command_socket import HAProxyError, NotListeningError
from lb.policy.rules import DrainReason
from lb.policy.view import CheckState, ServerName, Traffic
from lb.status.server_history import failure_text
from lb.status.server_rows import holds_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping

    from gossip.agent.agent import Agent
    from gossip.drain.holds import Hold
    from lb.controller import Controller
    from lb.haproxy.sync.applier import ConfigApplier
    from lb.haproxy.sync.target import SyncTarget
    from lb.policy.plan import Server
    from lb.policy.view import Servers, ServerView
    from lb.status.reporter import StatusReporter

SETTLE_TIMEOUT = 2.0
"""Seconds that HAProxy has to apply server states and finish first health checks before a report."""
POLL_INTERVAL = 0.05
MAX_OUTCOME_BYTES = 800
"""Size of an encoded outcome. With the balancer's name, it fits into Serf's response of 1,024 bytes."""
SHORT_LIST = 3
"""Servers named in each group of an outcome that is too large with all names."""
SEE_STATUS = "run 'gossip-lb status' on that balancer"
LAST_SERVER = (
    "its backend would have fewer working servers than min_backends; the drain takes effect when another "
    "server is UP, so start or undrain one"
)
NOT_APPLIED = "HAProxy has not applied the change yet; check with 'gossip-lb status'"
DEPLOYING = "a deploy is running on its host, and puts it back when it has finished"
STICKY = "clients with its sticky cookie still reach it"
_REASONS = {
    Traffic.STANDBY: "it is a backup server, and another server of its backend is in use",
    Traffic.NO_WEIGHT: (
        "its weight is 0; check the member's weight tag, its agent check, and HAProxy's "
        "'set weight BACKEND/SERVER'"
    ),
    Traffic.MAINTENANCE: (
        "it is in maintenance in HAProxy; send 'set server BACKEND/SERVER state ready' to the admin socket"
    ),
    Traffic.DRAINED: (
        "it was drained in HAProxy by a command or a check; send 'set server BACKEND/SERVER state ready' "
        "to the admin socket, or see what the check reports"
    ),
}
_STOP_REASONS = {
    DrainReason.DRAINED: "an operator has drained it; run 'gossip-lb undrain' with its member's name",
    DrainReason.LEAVING: "its host is leaving or drained; to end a drain, run 'gossip undrain' there",
    DrainReason.GONE: "its member has left or no longer offers the service; start the agent and the service",
    DrainReason.SILENT: "it does not respond to requests; check its host",
}


class ServerGroup(Struct, frozen=True):
    """Servers with the same result. `servers` may name fewer than `count`."""

    gets_requests: bool
    reason: str  # why the result is not what the command asked for, and what helps; otherwise ""
    count: int
    servers: tuple[str, ...]


class CommandOutcome(Struct, frozen=True):
    """The result of a command at one balancer: groups of servers, or why the result is `unknown`."""

    groups: tuple[ServerGroup, ...] = ()
    unknown: str = ""
    no_server: str = ""  # why the member has no server at this balancer, if that is known

    def encode(self) -> bytes:
        """Return at most `MAX_OUTCOME_BYTES`; server names and then reasons give way, counts never do."""
        for names in (None, SHORT_LIST, 0):
            groups = tuple(replace(group, servers=group.servers[:names]) for group in self.groups)
            encoded = msgspec.msgpack.encode(replace(self, groups=groups))
            if len(encoded) <= MAX_OUTCOME_BYTES:
                return encoded
        totals = {
            gets: sum(g.count for g in self.groups if g.gets_requests is gets) for gets in (True, False)
        }
        groups = tuple(ServerGroup(gets, SEE_STATUS, count, ()) for gets, count in totals.items() if count)
        return msgspec.msgpack.encode(
            CommandOutcome(groups, self.unknown and SEE_STATUS, self.no_server and SEE_STATUS)
        )

    @staticmethod
    def decode(payload: bytes) -> CommandOutcome:
        """Return the outcome in another balancer's response."""
        with suppress(msgspec.MsgspecError, ValueError, RecursionError):
            return msgspec.msgpack.decode(payload, type=CommandOutcome)
        return CommandOutcome(unknown=f"its response is invalid; {SEE_STATUS}")


class Outcomes:
    """Reads the outcome of commands from this balancer's HAProxy."""

    def __init__(
        self,
        agent: Agent,
        controller: Controller,
        applier: ConfigApplier,
        target: SyncTarget,
        overview: StatusReporter,
    ) -> None:
        self._agent = agent
        self._controller = controller
        self._applier = applier
        self._admin_states = target.admin_states
        self._observer = target.haproxy.observer
        self._overview = overview

    async def of_member(self, member: str) -> CommandOutcome:
        """Return whether the servers of `member` get requests, compared with the operator's last command."""
        decisions = self._controller.decisions

        def backends() -> set[str]:
            return {server.backend for server in decisions.plan.servers if server.member == member}

        try:
            rows = await self._settled_servers(backends)
        except HAProxyError as error:
            return CommandOutcome(unknown=f"cannot read HAProxy's statistics: {error}; {SEE_STATUS}")
        planned = self._planned()
        names = [name for name, server in planned.items() if server.member == member]
        names += [name for name in self._unplanned(rows) if name.server.partition(":")[0] == member]
        if not names:
            return CommandOutcome(no_server=self._why_no_server(member))
        is_drained = member in decisions.drained
        results = {}
        for name in names:
            row = rows.get(name)
            if row is None:
                results[name] = False, "" if is_drained else self._why_absent()
            elif not is_drained:
                results[name] = row.traffic.gets_requests, self._why_idle(planned.get(name), row)
            elif row.traffic.gets_requests:
                results[name] = True, self._why_serving(planned.get(name))
            else:
                results[name] = False, STICKY if row.has_cookie and row.traffic is Traffic.DRAINED else ""
        return CommandOutcome(_grouped(results))

    async def of_backends(self) -> dict[str, object]:
        """Return the servers and backends that get no requests, as keys for the response to a command.

        Servers of weight 0 and unused backup servers are left out: they are idle by design.
        """
        backends = {backend.name for backend in self._controller.decisions.plan.backends}
        rows: Servers = {}
        with suppress(HAProxyError):  # the overview has the error
            rows = await self._settled_servers(lambda: backends)
        planned = self._planned()
        idle = {
            name: (False, self._why_idle(planned.get(name), row))
            for name, row in rows.items()
            if name.backend in backends and (row.is_down or row.is_drained)
        }
        overview = await self._overview.read()
        warnings = {key: overview[key] for key in ("unserved", "on_backup", "statistics_error")}
        return {"idle": msgspec.to_builtins(_grouped(idle)), **warnings}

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
            if is_pending or _awaits_check(row):
                return False
        return self._awaited_handovers(rows).isdisjoint(backends)

    def _awaited_handovers(self, rows: Servers) -> set[str]:
        """Return the backends in which a drained member serves next to a member that is not drained.

        The policy trusts a server that has just come only after a moment, and completes the drain then.
        """
        drained = self._controller.decisions.drained
        usable = [server for name, server in self._planned().items() if name in rows and rows[name].is_usable]
        kept = {server.backend for server in usable if server.member in drained}
        return kept & {server.backend for server in usable if server.member not in drained}

    def _planned(self) -> dict[ServerName, Server]:
        return {each.full_name: each for each in self._controller.decisions.plan.servers}

    def _unplanned(self, names: Iterable[ServerName]) -> list[ServerName]:
        """Return the servers in managed backends that the plan lacks, as after a rollback."""
        planned = self._planned()
        backends = {backend.name for backend in self._controller.decisions.plan.backends}
        return [name for name in names if name.backend in backends and name not in planned]

    def _why_no_server(self, member: str) -> str:
        decisions = self._controller.decisions
        if refusal := decisions.refused().get(member):
            return refusal
        known = self._agent.driver.node.member(member)
        if known is None or known.status is not MemberStatus.ALIVE:
            return "its agent is not running or not reachable; start the agent"
        if decisions.services_of(member):
            return (
                _hold_reason(holds_in(known.tags))
                or "'gossip drain' has drained it; run 'gossip undrain' on that host"
            )
        return "it offers no service for this balancer's backends"

    def _why_absent(self) -> str:
        problem = self._applier.freeze or self._applier.status.problem
        return f"HAProxy does not have it ({problem})" if problem else NOT_APPLIED

    def _why_serving(self, server: Server | None) -> str:
        """Return why a server that the operator has drained gets requests."""
        if server is None:
            remedy = self._applier.freeze or "see 'gossip-lb status'"
            return f"it is in HAProxy but not in the plan, so gossip-lb does not drain it ({remedy})"
        decisions = self._controller.decisions
        is_kept = server.key not in decisions.draining and server.member in decisions.kept
        return LAST_SERVER if is_kept else NOT_APPLIED

    def _why_idle(self, server: Server | None, row: ServerView) -> str:
        """Return why a server gets no requests and what helps, "" if the server gets requests.

        While gossip-lb keeps a server out, the advice never is to make it ready in HAProxy.
        """
        if row.traffic.gets_requests:
            return ""
        reasons = [] if server is None else self._own_reasons(server)
        is_deploying = DEPLOYING in reasons  # a deploy marks its server down until it passes a new check
        if row.is_down and not is_deploying:
            detail = failure_text(row) or "no check yet"
            reasons.append(f"HAProxy reports it DOWN ({detail}); start or repair the application")
        elif not reasons:
            reasons.append(_REASONS[row.traffic])
        return "; also, ".join(reasons)

    def _own_reasons(self, server: Server) -> list[str]:
        """Return why gossip-lb keeps requests away from `server`, and what ends that."""
        decisions, node = self._controller.decisions, self._agent.driver.node
        member, stop = node.member(server.member), decisions.draining.get(server.key)
        if member is not None and member.status is MemberStatus.FAILED:
            on_host = "its agent has failed; start the agent, or replace the host" if stop else ""
        else:
            on_host = _hold_reason(holds_of(server, node, decisions))
        if not on_host:
            return [_STOP_REASONS[stop]] if stop else []
        return [_STOP_REASONS[stop], on_host] if stop is DrainReason.DRAINED else [on_host]


def _hold_reason(holds: Iterable[Hold]) -> str:
    """Return which deploy or drain keeps a server out and what ends it, or "" if none does."""
    started = [hold for hold in holds if hold.is_out or hold.phase is Phase.CHECKING]
    if not started:
        return ""
    if any(hold.is_in_progress for hold in started):
        return DEPLOYING
    command = shlex.join(started[0].end_command.split(" "))
    if started[0].kind is Kind.DEPLOY:
        return (
            f"a deploy has failed on its host; deploy again, or repair the service and run '{command}' there"
        )
    return f"'gossip drain' has drained it; run '{command}' on its host"


def _awaits_check(row: ServerView) -> bool:
    """Return whether the next health checks may change the server's state."""
    return row.check.state is CheckState.PENDING or row.check.is_changing


def _grouped(results: Mapping[ServerName, tuple[bool, str]]) -> tuple[ServerGroup, ...]:
    names: dict[tuple[bool, str], list[str]] = defaultdict(list)
    for name, result in sorted(results.items()):
        names[result].append(str(name))
    return tuple(ServerGroup(*result, len(each), tuple(each)) for result, each in names.items())
