"""Owns the `Site` that is in effect. A reload, an edit and a renewal all end in `CurrentSite.install`.

A reload and an edit first load a candidate and have it verified. If that fails, nothing changes.
"""

import logging
import os
from collections.abc import Set
from contextlib import suppress
from pathlib import Path

import trio

from gossip.agent.config.settings import AgentConfig
from gossip.agent.tasks.reload import Accept, changed_keys
from gossip.errors import ConfigError, GossipError
from gossip.ipc.reload_bodies import ReloadResult
from gossip.system.safe_read import read_bounded
from lb.certificates.service import CertificateService
from lb.controller import Controller
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.includes import FileSet
from lb.haproxy.config.managed_block import extract_managed_lines, has_managed_block
from lb.haproxy.files.config_file import MAX_CONFIG_BYTES
from lb.haproxy.files.edit_backup import OnForeignEdit, back_up_edit
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.haproxy.process.inspection import master_user
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.change_detector import has_same_user_lines
from lb.haproxy.sync.restore import RestoredServers
from lb.haproxy.sync.target import SyncTarget
from lb.policy.decision import PlanStep
from lb.policy.health import Health
from lb.policy.plan import Plan
from lb.settings.config import LbConfig
from lb.site.load import find_files, load_site
from lb.site.mode import SiteMode
from lb.site.model import Site, interim_settings, render_candidate
from lb.site.reload import check_members_stay, reloaded_settings
from lb.site.verify import STOP_A_RELOAD, Candidate, require
from lb.system.file_watch import is_being_written

log = logging.getLogger("lb")

NEW_BACKEND_TIMEOUT = 10.0
"""Seconds, in addition to `min_reload_interval`, for which new routes wait for a new backend's servers."""
NEW_BACKEND_POLL_INTERVAL = 0.1
_RELOADED = "configuration reloaded"


class CurrentSite:
    """Holds `site`, and passes each new site to the components that depend on it.

    Attributes:
        installed: set when `site` is replaced. A new event then takes its place.
    """

    def __init__(
        self,
        site: Site,
        agent: AgentConfig,
        target: SyncTarget,
        applier: ConfigApplier,
        balancer: HAProxyBalancer,
        controller: Controller,
        certificates: CertificateService,
    ) -> None:
        self.site = site
        self.installed = trio.Event()
        self._agent = agent
        self._target = target
        self._applier = applier
        self._balancer = balancer
        self._controller = controller
        self._certificates = certificates
        certificates.use(site.certificates)
        self._lock = trio.Lock()  # one reload or edit at a time
        self._is_taking_over = False  # the haproxy.cfg of another program stays until there is a server
        controller.on_decision.append(self._note_decision)
        self._use_mode()

    def begin(self, restored: RestoredServers) -> None:
        """Start with the servers of the previous run."""
        self._is_taking_over = restored.origin is FileOrigin.FOREIGN
        self._controller.start_from(restored.claims, is_replacing=self._is_taking_over)
        if self.site.mode is SiteMode.IN_PLACE and restored.origin in (FileOrigin.FOREIGN, FileOrigin.SHARED):
            self._target.changes.expected = self.site.user_config  # the operator may have edited it since

    def _note_decision(self, step: PlanStep, _now: float) -> None:
        self._is_taking_over &= not step.after.servers

    def install(self, site: Site, reason: str | None) -> None:
        """Make `site` the current site, with its newest certificates.

        `reason` appears in the history. Without one, HAProxy gets the site with the next change of servers.
        """
        self._certificates.use(site.certificates)
        before, self.site = self.site, site.with_certificates(self._certificates.published)
        self._use_mode()
        self._applier.reconfigure(site.settings.deployment)
        if site.plan != before.plan:
            self._controller.reconfigure(site.plan)
        if self._is_taking_over and site.mode is not SiteMode.IN_PLACE:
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

    def _use_mode(self) -> None:
        is_in_place = self.site.mode is SiteMode.IN_PLACE
        self._target.changes.is_user_managed = is_in_place
        self._target.file.haproxy_user = None if is_in_place else self._haproxy_user

    def _haproxy_user(self) -> int | None:
        settings = self.site.settings
        return os.geteuid() if settings.start_haproxy else master_user(settings.sockets.existing_master())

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
            if self.site.mode is SiteMode.IN_PLACE and not await self._has_new_user_lines():
                self._applier.note_edit_result(None)  # the operator may have undone a rejected edit
                return
            site = await self._verified(self.site.settings)
            if site.mode is not self.site.mode:
                path = self.site.user_config_path
                raise ConfigError(
                    f"{path} is no longer your own haproxy.cfg: restore it, or reload gossip-lb"
                )
            await self._install_loaded(site, "the operator edited the file")

    async def _has_new_user_lines(self) -> bool:
        """Return whether more than the managed blocks has changed. The applier restores edited blocks."""
        content, files = await trio.to_thread.run_sync(self._read_in_place)
        known, expected = self.site.files, self._target.changes.expected
        if (files.others, files.is_known) != (known.others, known.is_known):
            return True
        if content == expected:
            return False
        self._applier.check_now()
        return not has_same_user_lines(content, expected)

    def _read_in_place(self) -> tuple[bytes, FileSet]:
        path = Path(self.site.settings.config_path)
        self._target.file.follow_link(path)
        content = read_bounded(path, "configuration", MAX_CONFIG_BYTES)
        return content, find_files(self.site.settings, self.site)

    async def _verified(self, settings: LbConfig) -> Site:
        check_members_stay(self.site.settings, settings, self._controller.decisions.members.values())
        site = await trio.to_thread.run_sync(self._load, settings, abandon_on_cancel=True)
        plan = await self._controller.replanned(site.plan)
        await trio.to_thread.run_sync(self._verify, site, plan, abandon_on_cancel=True)
        return site

    def _load(self, settings: LbConfig) -> Site:
        if self.site.mode is SiteMode.IN_PLACE:
            self._target.file.follow_link(Path(settings.config_path))
        found = read_from_disk(self._target.file)
        return load_site(settings, found, self._agent, self.site, service=self._certificates)

    def _verify(self, site: Site, plan: Plan) -> None:
        file, running, path = self._target.file, self._applier.running, site.user_config_path
        if path is not None and is_being_written(path):
            raise ConfigError(f"another process is still writing {path}: try again when it has finished")
        in_use = running.content if running else self.site.user_config or file.read()
        require(Candidate(site, file, render_candidate(site, plan), in_use), STOP_A_RELOAD)
        edit, expected = self._edit_in(site), self._target.changes.expected
        if not (edit and expected and has_managed_block(edit)):
            return
        if extract_managed_lines(edit) != extract_managed_lines(expected):
            if site.settings.on_foreign_edit is OnForeignEdit.HOLD:
                raise ConfigError(
                    "the edit changes lines inside a block that gossip-lb manages (see --on-foreign-edit)"
                )
            back_up_edit(file, expected, edit)

    def _edit_in(self, site: Site) -> bytes | None:
        """Return haproxy.cfg as `site` has read it, if the operator has changed their own lines in it."""
        if site.mode is not SiteMode.IN_PLACE:
            return None
        is_same = has_same_user_lines(site.user_config, self._target.changes.expected)
        return None if is_same else site.user_config

    async def _install_loaded(self, site: Site, reason: str) -> None:
        await self._balancer.prepare_renderer(site.renderer, await self._controller.replanned(site.plan))
        if (edit := self._edit_in(site)) is not None:
            self._target.changes.accept_edit(edit)
        if site.mode is SiteMode.IN_PLACE:  # a symbolic link may have changed
            self._target.haproxy.use_state_file(site.settings.sockets.state_file)
        self._applier.note_edit_result(None)
        if site.plan.backends[0] != self.site.plan.backends[0]:
            # Members that name no backend move now. Their new backend must not start without them.
            self.install(site, None)
            await self._controller.review()
        self.install(site, reason)

    async def _add_backends(self, site: Site) -> None:
        """Add the new backends of `site` before their routes, which may take requests from other routes."""
        settings = interim_settings(self.site, site)
        if settings is None or self.site.mode is not SiteMode.GENERATED:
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
