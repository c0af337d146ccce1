"""HAProxy as a `lb.balancer.DrainingBalancer`: plans become configurations, and drains become server states.

`apply` only renders the plan. `lb.haproxy.sync.applier` decides when HAProxy gets the configuration, and only
the newest one counts.
"""

import logging
from collections import Counter
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.statistics import FIRST_CHECK, ServerStatistics
from lb.haproxy.api.traffic import traffic
from lb.haproxy.config.check_settings import CheckSettings, check_settings
from lb.haproxy.config.parser import ServerName
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.sync.applier import ConfigApplier, DesiredConfig
from lb.haproxy.sync.target import SyncTarget
from lb.offload import offload
from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.holds import HeldServers
from lb.policy.plan import Plan, Server
from lb.policy.usage import ServerUsage, Traffic, Usage
from lb.policy.view import ServerView, WorkerView

log = logging.getLogger("lb")

ABSENT = ServerStatistics("DOWN", 0)
"""Stands for a server that HAProxy does not have, for example during a freeze. It gets no requests."""

Statistics = Mapping[ServerName, ServerStatistics]
_Rendering = tuple[bytes, tuple[str, ...]]
"""A configuration, and the problems that make it unusable."""


class HAProxyBalancer:
    """Renders each plan with `renderer`, and has `applier` apply the result to `target`."""

    def __init__(self, renderer: ConfigRenderer, applier: ConfigApplier, target: SyncTarget) -> None:
        self._renderer = renderer
        self._applier = applier
        self._target = target
        self._plan = Plan(())
        self._servers: dict[ServerName, Server] = {}  # replaced with each plan, and never modified
        self._requests = 0  # counts the plans and renderers, so that only the newest result is used
        self._prepared: tuple[ConfigRenderer, Plan, _Rendering] | None = None
        self._healths: Mapping[Server, Health] = {}
        self._content = b""  # the configuration that was last requested
        self._held = HeldServers()

    @property
    def servers(self) -> Mapping[ServerName, Server]:
        """The servers of the current plan, by their names in HAProxy."""
        return self._servers

    async def apply(self, plan: Plan) -> None:
        """Request the configuration for `plan`. If it cannot be rendered, the current one stays."""
        self._target.admin_states.note_plan(self._use_plan(plan), self._servers)
        request, size = self._requests, len(self._servers)
        rendered = await offload(size, _render, self._renderer, plan)
        if request == self._requests:  # otherwise `use_renderer` has requested a newer one meanwhile
            self._request(plan, *rendered)

    def _use_plan(self, plan: Plan) -> Collection[ServerName]:
        """Make `plan` the current plan, and return the servers that it removes or changes."""
        outdated, servers = _names(self._plan.without(plan)), self._servers.copy()
        for name in outdated:
            del servers[name]
        servers.update((ServerName(each.backend, each.name), each) for each in plan.without(self._plan))
        self._plan, self._servers = plan, servers
        self._requests += 1
        return outdated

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

    @property
    def error_rates(self) -> ErrorRates:
        """The responses that clients have received."""
        return self._target.haproxy.observer.error_rates

    async def view(
        self, *, newer_than: float | None = None, backends: Collection[str] | None = None
    ) -> WorkerView | None:
        """Return the servers of the current worker, with the requests that old workers still have."""
        haproxy, states = self._target.haproxy, self._target.admin_states
        try:
            view = await haproxy.observer.view(newer_than=newer_than, backends=backends)
            old_requests = await haproxy.old_requests(view)
        except HAProxyError:
            return None
        manual = await states.set_by_operator()
        servers = await offload(len(view.servers), self._complete, view, old_requests, manual)
        disabling = (servers[name] for name in states.disabled if name in servers)
        if any(each.is_disabling and not each.requests for each in disabling):
            states.invalidate()
        return replace(view, servers=servers)

    def _complete(
        self, view: WorkerView, old_requests: Counter[ServerName], manual: Container[ServerName]
    ) -> dict[ServerName, ServerView]:
        """Return the servers of `view` with the fields that the current worker cannot report."""
        disabled = self._target.admin_states.disabled
        servers = dict.fromkeys(old_requests, ServerView(Traffic.DRAINED)) | dict(view.servers)
        for name, server in servers.items():
            awaits_maintenance = name in disabled and server.traffic is not Traffic.MAINTENANCE
            servers[name] = replace(
                server,
                old_requests=old_requests[name],
                check_interval=self._checks(name.backend).interval,
                is_manual=name in manual,
                is_disabling=awaits_maintenance and name in view.servers and name not in manual,
            )
        return servers

    async def usage(self) -> Usage | None:
        """Return the servers of the current worker, and the requests that old workers still have."""
        try:
            return await self._usage(await self._target.haproxy.statistics_of_all_workers())
        except HAProxyError:
            return None

    async def healths_and_usage(self) -> tuple[Mapping[Server, Health], Usage | None]:
        """Return what `healths` and `usage` return, from one reading of the statistics."""
        try:
            workers = await self._target.haproxy.statistics_of_all_workers()
        except HAProxyError:
            return await self.healths(), None  # only the master or an old worker may have failed
        return await self._update_healths(workers[0]), await self._usage(workers)

    async def _usage(self, workers: Sequence[Statistics]) -> Usage:
        states = self._target.admin_states
        usage = await offload(len(workers[0]), self._read_usage, workers, await states.set_by_operator())
        rows = workers[0]
        for name in states.disabled:
            if name in rows and usage[name.backend, name.server].is_disabling and not rows[name].sessions:
                states.invalidate()
        return usage

    def _read_usage(self, workers: Sequence[Statistics], manual: Container[ServerName]) -> Usage:
        rows, *old_workers = workers
        disabled, old = self._target.admin_states.disabled, Counter[ServerName]()
        for worker in old_workers:
            old.update({name: row.sessions + row.queued for name, row in worker.items()})
        found = {name: ServerUsage(Traffic.DRAINED, old_requests=count) for name, count in old.items()}
        for name, state in traffic(rows).items():
            row = rows[name]
            is_disabling = name in disabled and name not in manual and state is not Traffic.MAINTENANCE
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
        return await self._update_healths(rows)

    async def _update_healths(self, rows: Statistics) -> Mapping[Server, Health]:
        manual = await self._target.admin_states.set_by_operator()
        disabled = await self._target.admin_states.set_by_policy()
        self._healths = await offload(len(self._servers), self._read_healths, rows, manual, disabled)
        return self._healths

    def _read_healths(
        self, rows: Statistics, manual: Container[ServerName], disabled: Container[ServerName]
    ) -> Mapping[Server, Health]:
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
        return healths

    def preview(self, plan: Plan) -> bytes:
        """Return the configuration for `plan`, without applying it.

        Raises:
            ConfigError: it cannot be rendered.
        """
        return self._renderer.render(plan).content

    async def prepare_renderer(self, renderer: ConfigRenderer, plan: Plan) -> None:
        """Render `plan` ahead of `use_renderer`, which would block the event loop on a large site."""
        self._prepared = renderer, plan, await offload(len(self._servers), _render, renderer, plan)

    def use_renderer(
        self, renderer: ConfigRenderer, reason: str = "configuration reloaded", plan: Plan | None = None
    ) -> None:
        """Render `plan`, or else the current plan, and all later plans with another template or settings."""
        self._renderer = renderer
        self._use_plan(self._plan if plan is None else plan)
        prepared, self._prepared = self._prepared, None
        if prepared is None or prepared[:2] != (renderer, self._plan):
            prepared = renderer, self._plan, _render(renderer, self._plan)
        self._request(self._plan.because(reason), *prepared[2])

    def _request(self, plan: Plan, content: bytes, findings: Sequence[str]) -> None:
        if findings:
            extra = {"event": "lb.refused", "reason": "; ".join(findings)}
            log.error("cannot render a configuration: keeping the current one", extra=extra)
            return
        self._content = content
        if self._held.servers:
            self._pass_holds_on()
        self._applier.want(DesiredConfig(content, plan.reason, plan.settled_in))


def _render(renderer: ConfigRenderer, plan: Plan) -> _Rendering:
    try:
        content = renderer.render(plan).content
        return content, renderer.inspect(content, plan)
    except ConfigError as error:
        return b"", (str(error),)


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
