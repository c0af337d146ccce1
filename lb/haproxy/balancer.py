"""HAProxy as a `lb.balancer.DrainingBalancer`: plans become configurations, and drains become server states.

`apply` only renders the plan. `lb.haproxy.sync.applier` decides when HAProxy gets the configuration, and only
the newest one counts.
"""

import logging
from collections import Counter
from collections.abc import Collection, Container, Iterable, Mapping
from contextlib import suppress
from functools import cache, partial

from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.backend.traits import read_traits
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.sync.applier import ConfigApplier, DesiredConfig, RenderError
from lb.haproxy.sync.target import SyncTarget
from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.holds import HeldServers, wanted_states
from lb.policy.plan import Plan, Server
from lb.policy.view import ServerName, Servers, ServerView, Traffic, WorkerView
from lb.system.offload import offload

log = logging.getLogger("lb")

ABSENT = ServerView(Traffic.DOWN, Health.DOWN)
"""Stands for a server that HAProxy does not have, for example during a freeze. It gets no requests."""


class HAProxyBalancer:
    """Renders each plan with `renderer`, and has `applier` apply the result to `target`."""

    def __init__(self, renderer: ConfigRenderer, applier: ConfigApplier, target: SyncTarget) -> None:
        self.servers: dict[ServerName, Server] = {}  # of the current plan; replaced, and never modified
        self.config: ParsedConfig | None = None  # the configuration that was last requested
        self._renderer = renderer
        self._applier = applier
        self._target = target
        self._plan = Plan(())
        self._requests = 0  # counts the plans and renderers, so that only the newest result is used
        self._prepared: tuple[ConfigRenderer, Plan, ParsedConfig | RenderError] | None = None
        self._healths: Mapping[Server, Health] = {}
        self._held = HeldServers()
        target.admin_states.keep_drains_until_decided()

    async def apply(self, plan: Plan) -> None:
        """Request the configuration for `plan`. If it cannot be rendered, the current one stays."""
        self._target.admin_states.note_plan(self._use_plan(plan), self.servers)
        request, size = self._requests, len(self.servers)
        rendered = await offload(size, _render, self._renderer, plan)
        if request == self._requests:  # otherwise `use_renderer` has requested a newer one meanwhile
            self._request(plan, rendered)

    def _use_plan(self, plan: Plan) -> Collection[ServerName]:
        """Make `plan` the current plan, and return the servers that it removes or changes."""
        outdated, servers = _names(self._plan.without(plan)), self.servers.copy()
        for name in outdated:
            del servers[name]
        servers.update((each.full_name, each) for each in plan.without(self._plan))
        self._plan, self.servers = plan, servers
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
        traits = cache(partial(read_traits, self.config))
        self._target.admin_states.want(wanted_states(self._held, traits))

    async def mark_down(self, servers: Collection[ServerName]) -> None:
        """Mark the servers DOWN, so that HAProxy ignores their cookies until their next checks pass."""
        haproxy = self._target.haproxy
        with suppress(HAProxyError):
            found = (await haproxy.observer.view(backends={name.backend for name in servers})).servers
            # Nothing would bring a server without a check back UP.
            checked = [name for name in servers if found.get(name, ABSENT).check.exists]
            busy = (name for name in checked if found[name].requests)
            in_use = {name for name in busy if read_traits(self.config, name.backend).may_abort_requests}
            await haproxy.runtime.set_health((name for name in checked if name not in in_use), "down")

    async def mark_up(self, servers: Collection[ServerName]) -> list[ServerName]:
        """Mark those `servers` UP that are not drained, and return them.

        Raises:
            HAProxyError: the worker does not respond.
        """
        if not servers:
            return []
        states = self._target.admin_states
        drained = states.drained.union(await states.set_by_operator())
        marked = [name for name in servers if name not in drained]
        await self._target.haproxy.runtime.set_health(marked, "up")
        return marked

    async def set_by_operator(self) -> Container[ServerName]:
        """Return the servers that an operator has drained or disabled in HAProxy itself."""
        return await self._target.admin_states.set_by_operator()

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
        disabling = (servers[name] for name in states.wanted.maintenance if name in servers)
        if any(each.is_disabling and not each.requests for each in disabling):
            states.invalidate()
        return replace(view, servers=servers)

    async def wait_while_quiet(self) -> None:
        """Wait while the shared poll shows no activity."""
        await self._target.haproxy.observer.wait_while_quiet()

    def _complete(
        self, view: WorkerView, old_requests: Counter[ServerName], manual: Container[ServerName]
    ) -> dict[ServerName, ServerView]:
        """Return the servers of `view` with the fields that the current worker cannot report."""
        disabled = self._target.admin_states.wanted.maintenance
        proxies = self.config.proxies if self.config else {}
        settings = {backend: _check_settings(proxy) for backend, proxy in proxies.items()}
        servers = dict.fromkeys(old_requests, ServerView(Traffic.DRAINED)) | dict(view.servers)
        for name, server in servers.items():
            awaits_maintenance = name in disabled and server.traffic is not Traffic.MAINTENANCE
            servers[name] = replace(
                server,
                old_requests=old_requests[name],
                is_manual=name in manual,
                is_disabling=awaits_maintenance and name in view.servers and name not in manual,
                **settings.get(name.backend, {}),
            )
        return servers

    async def healths(self) -> Mapping[Server, Health]:
        """Return the results of HAProxy's health checks, or the last ones while HAProxy does not respond."""
        try:
            view = await self._target.haproxy.observer.view()
        except HAProxyError:
            return self._healths
        manual = await self._target.admin_states.set_by_operator()
        ours = await self._target.admin_states.set_by_policy()
        self._healths = await offload(len(self.servers), self._read_healths, view.servers, manual, ours)
        return self._healths

    def _read_healths(
        self, views: Servers, manual: Container[ServerName], ours: Container[ServerName]
    ) -> Mapping[Server, Health]:
        healths = {}
        for name, server in self.servers.items():
            view = views.get(name, ABSENT)
            health = view.health if view.address in (server.address, "") else _at_old_address(view)
            if name in ours and view.traffic is Traffic.MAINTENANCE:
                health = Health.IDLE  # HAProxy does not check it
            # A worker that has just started has no results yet. A server stays down until it has one.
            previous = self._healths.get(server, Health.UNKNOWN)
            if health in (Health.UNKNOWN, Health.IDLE) and previous.is_down:
                health = previous
            is_excluded = health.is_drained and (view.is_excluded or name in manual)
            healths[server] = Health.EXCLUDED if is_excluded else health
        return healths

    def preview(self, plan: Plan) -> bytes:
        """Return the configuration for `plan`, without applying it.

        Raises:
            ConfigError: it cannot be rendered.
        """
        return self._renderer.render(plan)

    async def prepare_renderer(self, renderer: ConfigRenderer, plan: Plan) -> None:
        """Render `plan` ahead of `use_renderer`, which would block the event loop on a large site."""
        self._prepared = renderer, plan, await offload(len(self.servers), _render, renderer, plan)

    def use_renderer(self, renderer: ConfigRenderer, reason: str | None, plan: Plan) -> None:
        """Render `plan` and all later plans with another template or settings.

        Without a `reason`, HAProxy keeps its configuration until the next plan.
        """
        self._renderer = renderer
        self._use_plan(plan)
        if reason is None:
            return
        prepared, self._prepared = self._prepared, None
        if prepared is None or prepared[:2] != (renderer, self._plan):
            prepared = renderer, self._plan, _render(renderer, self._plan)
        self._request(self._plan.because(reason), prepared[2])

    def _request(self, plan: Plan, config: ParsedConfig | RenderError) -> None:
        if isinstance(config, RenderError):
            extra = {"event": "lb.refused", "reason": config.reason}
            log.error("cannot render a configuration: keeping the current one", extra=extra)
            self._applier.want(config)
            return
        self.config = config
        if self._held.servers or self._held.absent:
            self._pass_holds_on()
        self._applier.want(DesiredConfig(config, plan.reason, plan.settled_in))


def _render(renderer: ConfigRenderer, plan: Plan) -> ParsedConfig | RenderError:
    try:
        content = renderer.render(plan)
        problems = renderer.inspect(content, plan)
    except ConfigError as error:
        return RenderError(str(error))
    return RenderError("; ".join(problems)) if problems else parse_config(content)


def _check_settings(proxy: Proxy) -> dict[str, object]:
    """Return the fields of `ServerView` that come from the configuration of the server's backend."""
    request = proxy.check_request
    return {"check_interval": proxy.check_interval, "check_headers": request.headers if request else ()}


def _at_old_address(server: ServerView) -> Health:
    """Return the health of a server that HAProxy still has at its previous address, where requests go."""
    if server.is_down:
        return Health.DOWN
    return Health.IDLE if server.health.is_drained else Health.UNKNOWN


def _names(servers: Iterable[Server]) -> dict[ServerName, None]:
    return dict.fromkeys(server.full_name for server in servers)
