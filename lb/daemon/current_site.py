"""Owns the `Site` that is in effect. A reload, an edit and a renewal all end in `CurrentSite.install`.

A reload and an edit first load a candidate and have it verified. If that fails, nothing changes.
`lb.site.mode` has the steps that depend on whose file haproxy.cfg is.
"""

import logging
from collections.abc import Set
from contextlib import suppress
from dataclasses import dataclass

import trio

from gossip.agent.config.settings import AgentConfig
from gossip.agent.tasks.reload import Accept, changed_keys
from gossip.errors import ConfigError, GossipError
from gossip.ipc.reload_bodies import ReloadResult
from lb.certificates.service import CertificateService
from lb.controller import Controller
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.maxconn import limits_connections
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.restore import RestoredServers
from lb.haproxy.sync.target import SyncTarget
from lb.policy.decision import PlanStep
from lb.policy.health import Health
from lb.policy.plan import Plan
from lb.policy.view import ServerName, WorkerView
from lb.settings.config import LbConfig
from lb.site.load import find_files, prepare_site
from lb.site.model import Site
from lb.site.reload import check_members_stay, reloaded_settings
from lb.site.verify import STOP_A_RELOAD, Candidate, require
from lb.system.file_watch import is_being_written

log = logging.getLogger("lb")

NEW_BACKEND_TIMEOUT = 10.0
"""Seconds, in addition to `min_reload_interval`, for which new routes wait for a new backend's servers."""
NEW_BACKEND_POLL_INTERVAL = 0.1
_RELOADED = "configuration reloaded"


@dataclass(eq=False)
class CurrentSite:
    """Holds `site`, and passes each new site to the components that depend on it.

    Attributes:
        installed: set when `site` is replaced. A new event then takes its place.
    """

    site: Site
    _agent: AgentConfig
    _target: SyncTarget
    _applier: ConfigApplier
    _balancer: HAProxyBalancer
    _controller: Controller
    _certificates: CertificateService

    def __post_init__(self) -> None:
        self.installed = trio.Event()
        self._certificates.use(self.site.certificates)
        self._lock = trio.Lock()  # one reload or edit at a time
        self._is_taking_over = False  # the haproxy.cfg of another program stays until there is a server
        self._maxconn: int | None = None  # what HAProxy has last derived from its descriptor limit
        self._controller.on_decision.append(self._note_decision)
        self._target.haproxy.observer.listeners.extend((self._note_addresses, self._note_maxconn))

    def begin(self, restored: RestoredServers) -> None:
        """Start with the servers of the previous run."""
        self._is_taking_over = restored.origin is FileOrigin.FOREIGN
        self._controller.start_from(restored.claims, is_replacing=self._is_taking_over)

    def _note_decision(self, step: PlanStep, _now: float) -> None:
        self._is_taking_over &= not step.after.servers

    async def _note_addresses(self, view: WorkerView) -> None:
        """Match members to the operator's ``server`` lines that have a host name or a variable."""
        site = self.site.with_addresses(view.servers)
        if site is self.site:
            return
        moved = site.plan.static_servers.items() - self.site.plan.static_servers.items()
        self._target.admin_states.forget_removed({ServerName(endpoint[0], name) for endpoint, name in moved})
        self.site, before = site, self._controller.decisions.plan
        self._controller.reconfigure(site.plan)
        plan = self._controller.decisions.plan
        if plan.backends != before.backends:
            self._balancer.use_renderer(site.renderer, "haproxy has resolved a server's address", plan)

    async def _note_maxconn(self, view: WorkerView) -> None:
        """Follow a HAProxy that has started after the site was loaded, or with another descriptor limit.

        A ``maxconn`` that comes from a line says nothing about that limit. A manual edit may have added such
        a line, so the worker must be known to run a configuration without it.
        """
        running = self._applier.running
        if view.maxconn == self._maxconn or running is None or limits_connections(running.sections):
            return
        if not await self._target.running.trust.is_trusted(running.content, view.identity):
            return
        self._maxconn = view.maxconn
        site = self.site.with_maxconn(view.maxconn)
        if site is not self.site:
            self.install(site, f"haproxy runs with maxconn {view.maxconn}")

    def install(self, site: Site, reason: str | None) -> None:
        """Make `site` the current site, with its newest certificates.

        `reason` appears in the history. Without one, HAProxy gets the site with the next change of servers.
        """
        self._certificates.use(site.certificates)
        site = site.with_addresses(self._target.haproxy.observer.last_reading.servers)
        site = site.with_maxconn(self._maxconn)
        before, self.site = self.site, site.with_certificates(self._certificates.published)
        self._target.changes.use_mode(site.mode)
        self._applier.reconfigure(site.settings.deployment)
        if site.plan != before.plan:
            self._controller.reconfigure(site.plan)
        if self._is_taking_over and not site.mode.keeps_existing_lines:
            reason = None
        self._balancer.use_renderer(self.site.renderer, reason, self._controller.decisions.plan)
        self.installed.set()
        self.installed = trio.Event()

    def note_certificates(self) -> None:
        """Take the certificates that the service has published. New problems alone do not affect HAProxy."""
        site = self.site.with_certificates(self._certificates.published)
        if site.renderer is self.site.renderer:
            self.site = site
        else:
            self.install(site, "certificates changed")

    async def reload(self, fresh: LbConfig, accept: Accept) -> ReloadResult:
        """Apply the live settings of `fresh`. `accept` is called after the verification, before any change.

        Raises:
            GossipError: the settings do not work, and nothing has changed.
        """
        async with self._lock:
            before = self.site.settings
            settings = reloaded_settings(before, fresh)
            needs_restart = changed_keys(settings, fresh)
            try:
                site = await self._verified(settings)
            except GossipError as error:
                note = (
                    f" (without a restart, {', '.join(needs_restart)} cannot change)" if needs_restart else ""
                )
                raise ConfigError(f"{error}{note}") from error
            accept()
            await self._add_backends(site)
            await self._install_loaded(site, _RELOADED)
            self._certificates.retry_orders()
        changed = changed_keys(before, settings)
        log.info("load balancer configuration reloaded", extra={"changed": ",".join(changed)})
        if needs_restart:
            log.warning("configuration changed: restart to apply", extra={"keys": ",".join(needs_restart)})
        return ReloadResult("", tuple(changed), tuple(needs_restart), site.warnings)

    async def apply_edit(self) -> None:
        """Apply the current content of the operator's haproxy.cfg, and of HAProxy's other files.

        Raises:
            GossipError: the edit does not work, and nothing has changed.
        """
        async with self._lock:
            mode = self.site.mode
            if not await mode.poll_for_edit(self._target, self._have_files_changed, self._applier.check_now):
                self._applier.note_edit_result(None)  # the operator may have undone a rejected edit
                return
            site = await self._verified(self.site.settings)
            path = mode.user_config_path
            if site.mode.user_config_path != path:
                raise ConfigError(
                    f"{path} is no longer your own haproxy.cfg: restore it, or reload gossip-lb"
                )
            await self._install_loaded(site, "the operator edited the file")

    def _have_files_changed(self) -> bool:
        known, files = self.site.files, find_files(self.site.settings, self.site)
        return (files.others, files.is_known) != (known.others, known.is_known)

    async def _verified(self, settings: LbConfig) -> Site:
        check_members_stay(self.site.settings, settings, self._controller.decisions.members.values())
        site = await trio.to_thread.run_sync(self._load, settings, abandon_on_cancel=True)
        plan = await self._controller.replanned(site.plan)
        await trio.to_thread.run_sync(self._verify, site, plan, abandon_on_cancel=True)
        return site

    def _load(self, settings: LbConfig) -> Site:
        self.site.mode.follow_link(self._target.file)
        found = read_from_disk(self._target.file)
        return prepare_site(settings, found, self._agent, self.site, service=self._certificates)

    def _verify(self, site: Site, plan: Plan) -> None:
        file, running, path = self._target.file, self._applier.running, site.mode.user_config_path
        if path is not None and is_being_written(path):
            raise ConfigError(f"another process is still writing {path}: try again when it has finished")
        in_use = running.content if running else self.site.mode.user_config or file.read()
        require(Candidate(site, file, site.render_candidate(plan), in_use), STOP_A_RELOAD)
        site.mode.check_edit(self._target)

    async def _install_loaded(self, site: Site, reason: str) -> None:
        await self._balancer.prepare_renderer(site.renderer, await self._controller.replanned(site.plan))
        site.mode.accept_edit(self._target)
        self._applier.note_edit_result(None)
        if site.plan.backends[0] != self.site.plan.backends[0]:
            # Members that name no backend move now. Their new backend must not start without them.
            self.install(site, None)
            await self._controller.review()
        self.install(site, reason)

    async def _add_backends(self, site: Site) -> None:
        """Add the new backends of `site` before their routes, which may take requests from other routes."""
        settings = self.site.interim_settings(site)
        if settings is None:
            return
        added = {*settings.backends} - {*self.site.settings.backends}
        with suppress(GossipError):  # the old template may be gone; `site` works nevertheless
            interim = await trio.to_thread.run_sync(self._load, settings)
            await self._install_loaded(interim, _RELOADED)
            await self._wait_for_servers(added)

    async def _wait_for_servers(self, backends: Set[str]) -> None:
        """Wait until each of `backends` that has servers has a healthy server, or until a timeout."""
        with trio.move_on_after(self.site.settings.min_reload_interval + NEW_BACKEND_TIMEOUT):
            await trio.sleep(self.site.settings.arrive_quiet)  # the servers are added with the next batch
            await self._controller.review()
            while True:
                planned = {server.backend for server in self._controller.decisions.plan.servers}
                healths = await self._balancer.healths()
                if backends & planned <= {s.backend for s, health in healths.items() if health is Health.UP}:
                    return
                await trio.sleep(NEW_BACKEND_POLL_INTERVAL)
