"""HAProxy as a `lb.balancer.DrainingBalancer`: plans become configurations, and drains become server states.

`apply` returns at once. `lb.haproxy.sync.applier` decides when HAProxy gets the configuration, and only the
newest one counts.
"""

import logging
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from gossip.errors import ConfigError
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.statistics import FIRST_CHECK, ServerStatistics
from lb.haproxy.api.traffic import traffic
from lb.haproxy.config.check_settings import CheckSettings, check_settings
from lb.haproxy.config.parser import ServerName
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.sync.applier import ConfigApplier, DesiredConfig
from lb.haproxy.sync.target import SyncTarget
from lb.policy.health import Health
from lb.policy.holds import HeldServers
from lb.policy.plan import Plan, Server
from lb.policy.usage import ServerUsage, Traffic, Usage

log = logging.getLogger("lb")

ABSENT = ServerStatistics("DOWN", 0)
"""Stands for a server that HAProxy does not have, for example during a freeze. It gets no requests."""


class HAProxyBalancer:
    """Renders each plan with `renderer`, and has `applier` apply the result to `target`."""

    def __init__(self, renderer: ConfigRenderer, applier: ConfigApplier, target: SyncTarget) -> None:
        self._renderer = renderer
        self._applier = applier
        self._target = target
        self._plan = Plan(())
        self._healths: Mapping[Server, Health] = {}
        self._content = b""  # the configuration that was last requested
        self._held = HeldServers()

    @property
    def servers(self) -> Mapping[ServerName, Server]:
        """The servers of the current plan, by their names in HAProxy."""
        return {ServerName(server.backend, server.name): server for server in self._plan.servers}

    async def apply(self, plan: Plan) -> None:
        """Request the configuration for `plan`. If it cannot be rendered, the current one stays."""
        self._target.admin_states.note_plan(_names(self._plan.servers), _names(plan.servers))
        self._plan = plan
        self._request(plan)

    async def drain(self, servers: Collection[Server]) -> None:
        """Drain exactly `servers`, in the running worker and in every later one."""
        self._target.admin_states.drain(_names(servers))

    async def disable(self, held: HeldServers) -> None:
        """Put the held servers into maintenance, as soon as that aborts no request."""
        self._held = held
        self._pass_holds_on()

    def _pass_holds_on(self) -> None:
        held = self._held
        # Until there is a configuration, any backend may abort requests.
        when_idle = (
            s
            for s in held.servers - held.stopping
            if not self._content or self._checks(s.backend).aborts_requests
        )
        self._target.admin_states.disable(_names(held.servers), _names(when_idle), _names(held.unknown))

    def _checks(self, backend: str) -> CheckSettings:
        return check_settings(self._content).get(backend, CheckSettings())

    async def mark_down(self, servers: Collection[tuple[str, str]]) -> None:
        """Mark the servers DOWN, so that HAProxy ignores their cookies until their next checks pass."""
        runtime = self._target.haproxy.runtime
        with suppress(HAProxyError):
            rows = await runtime.statistics()
            await runtime.mark_down(
                name
                for name in (ServerName(*each) for each in servers)
                # Nothing would bring a server without a check back UP.
                if name in rows and rows[name].check
                if not (rows[name].sessions and self._checks(name.backend).aborts_requests)
            )

    async def usage(self) -> Usage | None:
        """Return the servers of the current worker, and the requests that old workers still have."""
        states = self._target.admin_states
        try:
            rows, *old_workers = await self._target.haproxy.statistics_of_all_workers()
        except HAProxyError:
            return None
        manual, old = await states.set_by_operator(), Counter[ServerName]()
        for worker in old_workers:
            old.update({name: row.sessions + row.queued for name, row in worker.items()})
        found = {name: ServerUsage(Traffic.DRAINED, old_requests=count) for name, count in old.items()}
        for name, state in traffic(rows).items():
            row = rows[name]
            is_disabling = name in states.disabled and name not in manual and state is not Traffic.MAINTENANCE
            if is_disabling and not row.sessions:
                states.invalidate()
            found[name] = ServerUsage(
                state,
                requests=row.sessions + row.queued,
                old_requests=old[name],
                responses=row.responses,
                errors=row.errors,
                health=Health.EXCLUDED if row.is_excluded and row.health.is_up else row.health,
                status=_describe_check(row),
                address=row.address,
                is_checked=bool(row.check),
                has_http_check=row.check.startswith("L7"),
                check_interval=self._checks(name.backend).interval,
                is_checking=row.is_checking,
                is_failing="/" in row.status,  # as in "UP 1/3"
                slow_start=row.throttle,
                is_manual=name in manual,
                is_disabling=is_disabling,
            )
        return {(name.backend, name.server): each for name, each in found.items()}

    async def healths(self) -> Mapping[Server, Health]:
        """Return the results of HAProxy's health checks.

        While HAProxy does not respond, return the last ones.

        A worker that has just started has no results yet. A server that was down stays down until it has one.
        """
        try:
            rows = await self._target.haproxy.runtime.statistics()
        except HAProxyError:
            return self._healths
        manual = await self._target.admin_states.set_by_operator()
        disabled = await self._target.admin_states.set_by_policy()
        healths = {}
        for name, server in self.servers.items():
            row = rows.get(name, ABSENT)
            health = row.health if row.address in (server.address, ABSENT.address) else _at_old_address(row)
            if name in disabled and row.status.startswith("MAINT"):
                health = Health.IDLE  # HAProxy does not check it
            previous = self._healths.get(server, Health.UNKNOWN)
            if health in (Health.UNKNOWN, Health.IDLE) and previous.is_down:
                health = previous
            is_excluded = health.is_drained and (row.is_excluded or name in manual)
            healths[server] = Health.EXCLUDED if is_excluded else health
        self._healths = healths
        return healths

    def preview(self, plan: Plan) -> bytes:
        """Return the configuration for `plan`, without applying it.

        Raises:
            ConfigError: it cannot be rendered.
        """
        return self._renderer.render(plan).content

    def use_renderer(
        self, renderer: ConfigRenderer, reason: str = "configuration reloaded", plan: Plan | None = None
    ) -> None:
        """Render `plan`, or else the current plan, and all later plans with another template or settings."""
        self._renderer = renderer
        self._plan = self._plan if plan is None else plan
        self._request(self._plan.because(reason))

    def _request(self, plan: Plan) -> None:
        try:
            content = self._renderer.render(plan).content
            findings = self._renderer.inspect(content, plan)
        except ConfigError as error:
            findings = (str(error),)
        if findings:
            extra = {"event": "lb.refused", "reason": "; ".join(findings)}
            log.error("cannot render a configuration: keeping the current one", extra=extra)
            return
        self._content = content
        if self._held.servers:
            self._pass_holds_on()
        self._applier.want(DesiredConfig(content, plan.reason, plan.settled_in))


def _describe_check(row: ServerStatistics) -> str:
    """Return why a server is DOWN. After ``health down``, HAProxy still shows the last check that passed."""
    if row.check.endswith("OK") or row.check in ("", FIRST_CHECK):
        return "not passed yet"
    return f"{row.error or 'failed'} ({row.check})"


def _at_old_address(row: ServerStatistics) -> Health:
    """Return the health of a server that HAProxy still has at its previous address, where requests go."""
    return Health.DOWN if row.is_down else Health.IDLE if row.health.is_drained else Health.UNKNOWN


def _names(servers: Iterable[Server]) -> dict[ServerName, None]:
    return dict.fromkeys(ServerName(server.backend, server.name) for server in servers)
