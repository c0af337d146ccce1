"""HAProxy as a balancer that can be driven: plans become files, drains become commands, its checks are read.

`apply` returns at once: `lb.haproxy.sync.applier` decides when HAProxy can be reloaded, and only the newest
file counts. Servers that a plan no longer has are drained until the reload that removes them.
"""

import logging
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from gossip.errors import ConfigError
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.runtime import RuntimeApi
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.desired import DesiredConfig
from lb.policy.health import Health
from lb.policy.plan import Plan, Server

log = logging.getLogger("lb")

MAX_REMEMBERED_DRAINS = 1000
"""Removed servers that are remembered as drained after HAProxy has lost them, in case a reload restores them.
Removed servers that HAProxy still has stay drained, however many they are."""


class HAProxyBalancer:
    """One HAProxy; `deployment` does the work, `runtime` is its worker."""

    def __init__(self, renderer: ConfigRenderer, deployment: ConfigApplier, runtime: RuntimeApi) -> None:
        self._renderer = renderer
        self._deployment = deployment
        self._runtime = runtime
        self._plan = Plan(())
        self._healths: Mapping[Server, Health] = {}
        self._drained: tuple[ServerName, ...] = ()
        self._leaving: tuple[ServerName, ...] = ()

    @property
    def servers(self) -> Mapping[ServerName, Server]:
        """The servers of the plan in force, by their names in HAProxy."""
        return {ServerName(server.backend, server.name): server for server in self._plan.servers}

    async def apply(self, plan: Plan) -> None:
        """Request the file for `plan`; one that cannot be rendered leaves the current one in force."""
        present = _names(plan.servers)
        known = dict.fromkeys((*self._leaving, *_names(self._plan.servers)))
        self._leaving = tuple(name for name in known if name not in present)
        self._plan = plan
        self._request_drains()
        self._request(plan)
        if len(self._leaving) > MAX_REMEMBERED_DRAINS:
            await self._forget_absent_leavers()

    async def _forget_absent_leavers(self) -> None:
        with suppress(HAProxyError):  # the next plan tries again
            running = await self._runtime.statistics()
            recent = set(self._leaving[-MAX_REMEMBERED_DRAINS:])
            self._leaving = tuple(name for name in self._leaving if name in running or name in recent)
            self._request_drains()

    async def drain(self, servers: Collection[Server]) -> None:
        """Drain `servers` in the running worker, and in each later one."""
        self._drained = tuple(_names(servers))
        self._request_drains()

    async def healths(self) -> Mapping[Server, Health]:
        """Return the verdicts of HAProxy's checks; while it does not answer, the last ones.

        A HAProxy that has just started has no verdict yet: a server that was down stays so until it has one.
        """
        try:
            found = await self._runtime.statistics()
        except HAProxyError:
            return self._healths
        # One that HAProxy does not have, as while it is frozen, gets no requests.
        absent = ServerStatistics("DOWN", 0)
        rows = {server: found.get(name, absent) for name, server in self.servers.items()}
        healths = {
            s: row.health if row.address in (s.address, absent.address) else _elsewhere(row)
            for s, row in rows.items()
        }
        down = {server: health for server, health in self._healths.items() if health.is_down}
        self._healths = {
            s: down.get(s, new) if new in (Health.UNKNOWN, Health.IDLE) else new for s, new in healths.items()
        }
        manual = dict((await self._deployment.worker.known()).manual)
        excluded = {
            s for s, row in rows.items() if row.is_excluded or ServerName(s.backend, s.name) in manual
        }
        self._healths = {
            server: Health.EXCLUDED if health.is_drained and server in excluded else health
            for server, health in self._healths.items()
        }
        return self._healths

    def forget_leavers(self) -> None:
        """Drain no server only because the plan lacks it: a person wants it back."""
        self._leaving = ()
        self._request_drains()

    def preview(self, plan: Plan) -> bytes:
        """Return the file for `plan`, without any effect.

        Raises:
            ConfigError: it cannot be rendered.
        """
        return self._renderer.render(plan).content

    def use_renderer(
        self, renderer: ConfigRenderer, reason: str = "configuration reloaded", plan: Plan | None = None
    ) -> None:
        """Render `plan` (default: the current one), and all later ones, with another template or settings."""
        self._renderer = renderer
        self._plan = self._plan if plan is None else plan
        self._request(self._plan.because(reason))

    def _request_drains(self) -> None:
        self._deployment.want_drained(dict.fromkeys((*self._leaving, *self._drained)))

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
        self._deployment.want(DesiredConfig(content, plan.reason, plan.settled_in))


def _elsewhere(row: ServerStatistics) -> Health:
    """Return the word on a server that HAProxy still has at its former place: that is where requests go."""
    return Health.DOWN if row.is_down else Health.IDLE if row.health.is_drained else Health.UNKNOWN


def _names(servers: Iterable[Server]) -> dict[ServerName, None]:
    return dict.fromkeys(ServerName(server.backend, server.name) for server in servers)
