"""Builds the components of gossip-lb, and provides the tasks that run them.

A membership change takes this path to HAProxy::

    agent -> lb.controller -> lb.policy -> lb.haproxy.balancer -> lb.haproxy.sync.applier -> HAProxy

Each task runs next to the agent. A task that fails is restarted, and does not disturb the others.
"""

import logging
import os
from collections.abc import AsyncIterator, Callable, Sequence, Set
from pathlib import Path
from typing import NamedTuple

import trio

from gossip.agent.agent import BackgroundTask
from gossip.agent.service import EXIT_LEFT, Agent
from gossip.errors import ConfigError
from lb.certificates.store import CertificateSet
from lb.config import LbConfig
from lb.controller import Controller, DecisionTrigger
from lb.daemon.base_config import BaseConfig, find_base_config
from lb.daemon.config_watcher import ConfigWatcher
from lb.daemon.control_plane import ControlPlane, Core
from lb.daemon.settings_reload import (
    SettingsReload,
    changed_keys,
    open_https,
    validate_reload,
    with_certificates,
)
from lb.daemon.supervision import make_supervisor, stop_haproxy
from lb.daemon.traffic import TrafficTask
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.ipv6 import has_unusable_ipv6
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.haproxy.files.edit_backup import OnForeignEdit, back_up_edit
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.files.history import FOLDER_NAME, History
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.haproxy.process.inspection import files_read_by, master_user
from lb.haproxy.process.outage_monitor import OutageMonitor
from lb.haproxy.render.lint import health_check_note
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.restore import RestoredServers, restore_servers
from lb.haproxy.sync.target import SyncTarget
from lb.operator_drain.store import DrainStore, FullError
from lb.peer_cache import update_peer_cache
from lb.policy.decision import PlanStep
from lb.policy.health import Health
from lb.policy.plan import Plan, PlanConfig, Registration, make_plan
from lb.site.https_files import HttpsFiles
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")

NEW_BACKEND_TIMEOUT = 10.0
"""Seconds, in addition to `min_reload_interval`, for which new routes wait for a new backend's servers."""
NEW_BACKEND_POLL_INTERVAL = 0.1


class _LatestRenderer(NamedTuple):
    """Renders with the renderer that `get` returns at the time of the call."""

    get: Callable[[], ConfigRenderer]

    def render(self, plan: Plan) -> bytes:
        """Return the file for `plan`."""
        return self.get().render(plan)

    def inspect(self, content: bytes, plan: Plan) -> tuple[str, ...]:
        """Return the problems in `content`, which was rendered from `plan`."""
        return self.get().inspect(content, plan)


class Daemon:
    """One load balancer.

    Call `open` before the agent starts, pass `observe` and `tasks` to the agent, and call `close` at the end.
    """

    def __init__(self, config: LbConfig, plan_config: PlanConfig) -> None:
        self._config = config
        self._retired: Set[str] = set()  # backends that the settings no longer have; a restart removes them
        self._file = ConfigFile(config.target, config.validator)
        source = find_base_config(config, read_from_disk(self._file))
        if not source.is_shared:
            self._file.haproxy_user = self._haproxy_user
        self._https = open_https(config, None)
        self._https_watch = trio.CancelScope()
        source = with_certificates(source, self._https)
        self._agent_plan_config = plan_config  # without the entries of the base configuration
        self._plan_config = source.with_static_entries(plan_config)
        self._haproxy = haproxy = HAProxy(
            config.sockets, runtime_timeout=config.runtime_timeout, reload_timeout=config.reload_timeout
        )
        self._fallback = FallbackConfig(self._file)
        self._outages = OutageMonitor(haproxy, self._note_start)
        self._supervisor = make_supervisor(config, haproxy, self._prepare_start, self._outages.note_exit)
        trigger = DecisionTrigger()
        target = SyncTarget(self._file, haproxy, is_user_managed=source.is_shared, review=trigger.review)
        self._applier = ConfigApplier(
            target, config.deployment, self._record_applied, lambda: self._supervisor.last_alert
        )
        self._balancer = HAProxyBalancer(
            _LatestRenderer(lambda: self._watcher.source.renderer), self._applier, target
        )
        self._controller = Controller(config.settle, self._plan_config, self._balancer, trigger)
        self._core = Core(
            target,
            self._applier,
            self._balancer,
            self._controller,
            TrafficTask(haproxy, self._balancer, self._controller, lambda: self._watcher.source),
            DrainStore(self._file),
            History(config.target.with_name(FOLDER_NAME)),
        )
        self._watcher: ConfigWatcher = ConfigWatcher(
            source, plan_config, lambda: self._config, target, self._applier, self._controller, self._balancer
        )
        self._control_plane: ControlPlane | None = None  # needs the agent
        self._advice: tuple[ConfigRenderer | None, str] = None, ""  # cached for one renderer
        self._origin = FileOrigin.NOWHERE
        self._is_taking_over = False  # the haproxy.cfg of another program stays until there is a server
        self._controller.on_decision.append(self._note_decision)
        self._haproxy_ready = trio.Event()  # HAProxy responds, or another process supervises it
        self.observe = self._controller.observe

    def open(self) -> RestoredServers:
        """Lock haproxy.cfg, make sure that it exists, and return its servers. This method blocks.

        Raises:
            ConfigError: the directory cannot be used, or the template cannot be rendered.
            SwapError: HAProxy rejects the initial configuration, or it cannot be written.
        """
        has_user_file = self._watcher.source.followed is not None
        sockets = self._config.sockets
        if self._config.start_haproxy:
            _check_directories(sockets.master, sockets.admin)
        elif has_user_file:  # a managed block may add the admin socket to that file
            _check_directories(sockets.admin)
        self._file.open()
        try:
            if has_user_file and not sockets.state_file.is_file():
                _make_state(self._haproxy)
            self._haproxy.truncate_state_file()
            self._applier.restore_freeze()
            self._load_drains()
            restored = restore_servers(self._file, self._plan_config)
            if self._must_write():
                # Any process may start HAProxy with this file at any time.
                self._file.swap(self._render(restored.claims))
            elif self._watcher.source.is_shared:
                self._check_user_managed(self._render(restored.claims))
            else:
                self._render(())  # a broken template should be reported now
        except BaseException:
            self._file.close()
            raise
        return restored

    def _haproxy_user(self) -> int | None:
        if self._config.start_haproxy:
            return os.geteuid()
        return master_user(self._config.sockets.existing_master())

    def _load_drains(self) -> None:
        try:
            self._core.drains.load()
        except (SwapError, FullError) as error:
            log.warning("cannot read the drained servers", extra={"reason": str(error)})
        self._controller.drain(self._core.drains.members)

    def _check_user_managed(self, wanted: bytes) -> None:
        """Validate a user-managed haproxy.cfg. If gossip-lb starts HAProxy, write `wanted` to the file.

        Raises:
            ConfigError: the file does not work, and there is nothing else to start HAProxy with.
        """
        if self._watcher.source.is_fragment(wanted):
            return
        try:
            if self._config.start_haproxy:
                self._file.swap(wanted)
            else:
                self._file.validate(wanted)
        except RejectedError as error:
            is_running = bool(files_read_by(self._config.sockets.existing_master()))
            if self._config.start_haproxy and not is_running and self._file.read_good() is None:
                raise ConfigError(f"cannot start haproxy with {self._file.target}: {error}") from error
            extra = {"file": self._file.target, "reason": str(error)}
            log.error("haproxy refuses its file: it could not be started again", extra=extra)  # noqa: TRY400
        except SwapError as error:
            log.warning("cannot try the configuration", extra={"reason": str(error)})

    def _prepare_start(self) -> None:
        try:
            self._haproxy.reset_state_file()
            if self._watcher.source.is_shared:
                self._fallback.install_fallback()
        except (HAProxyError, SwapError) as error:  # HAProxy must start even if the state files are unusable
            log.warning("cannot prepare haproxy's start", extra={"reason": str(error)})

    def _note_start(self) -> None:
        self._fallback.restore_original()
        self._applier.check_now()

    def _must_write(self) -> bool:
        """Return whether haproxy.cfg must be written before HAProxy reads it.

        Save a copy of damaged content.
        """
        found = read_from_disk(self._file)
        if found.origin is FileOrigin.OURS and not self._applier.freeze:
            return has_unusable_ipv6(found.content or b"")  # otherwise HAProxy could not start
        if found.origin is not FileOrigin.REPAIRED or found.content is None:
            return found.content is None
        if self._config.on_foreign_edit is OnForeignEdit.HOLD or self._applier.freeze:
            return False
        back_up_edit(self._file, found.good, found.content)
        return True

    def close(self) -> None:
        """Unlock haproxy.cfg."""
        self._file.close()

    def begin(self, restored: RestoredServers) -> None:
        """Start with the servers of the previous run. Call this method once Trio's clock is running."""
        self._origin = restored.origin
        self._is_taking_over = restored.origin is FileOrigin.FOREIGN
        self._controller.start_from(restored.claims, is_replacing=self._is_taking_over)

    @property
    def tasks(self) -> Sequence[BackgroundTask]:
        """The tasks to run next to the agent, apart from `handle_signals`."""
        return (
            *(self.supervise, self.apply_configs, self.decide, self.monitor_outages, self.cache_peers),
            *(self.extend_dashboard, self.watch_edits, self.watch_certificates, self.serve_commands),
            self._core.traffic.run,
        )

    async def check(self) -> None:
        """Check that HAProxy can be started, before the agent joins the cluster.

        Raises:
            ConfigError: another HAProxy is already running, or the program is missing.
        """
        if self._config.start_haproxy:
            try:
                await self._supervisor.check()
            except HAProxyError as error:
                raise ConfigError(str(error)) from error

    async def supervise(self, _agent: Agent) -> None:
        """Keep HAProxy running, with ``--start-haproxy``. HAProxy continues when this task is cancelled."""
        log.info(
            "configuration file inspected", extra={"file": self._config.target, "origin": self._origin.value}
        )
        if not self._config.start_haproxy:
            self._haproxy_ready.set()
            return
        async with trio.open_nursery() as nursery:
            await nursery.start(self._supervisor.run)
            # HAProxy needs a moment before it can report which configuration it runs.
            is_ready = await self._haproxy.wait_ready()
            await trio.to_thread.run_sync(self._fallback.restore_original)
            found = {"adopted": self._supervisor.is_adopted, "answers": is_ready}
            log.info("haproxy supervised", extra={"pid": self._supervisor.pid, **found})
            self._haproxy_ready.set()

    async def apply_configs(self, _agent: Agent) -> None:
        """Make HAProxy run the desired configuration."""
        await self._haproxy_ready.wait()
        await self._applier.run()

    async def decide(self, agent: Agent) -> None:
        """Turn membership changes into plans and drains."""
        await self._haproxy_ready.wait()
        await self._controller.run(agent)

    async def cache_peers(self, agent: Agent) -> None:
        """Store the members' addresses, so that the next start can rejoin them."""
        await update_peer_cache(agent.driver, self._config.peer_cache_file)

    async def watch_edits(self, _agent: Agent) -> None:
        """Apply the operator's edits of haproxy.cfg or the template."""
        await self._haproxy_ready.wait()
        await self._watcher.run()

    async def watch_certificates(self, _agent: Agent) -> None:
        """Serve renewed and added certificates. A reload that changes ``[lb.https]`` restarts the watch."""
        await self._haproxy_ready.wait()
        await self._controller.review()  # the balancer needs its first plan
        while True:
            with trio.CancelScope() as self._https_watch:
                if self._https is None:
                    await trio.sleep_forever()
                else:
                    await self._https.watch(self._apply_certificates)

    def _apply_certificates(self) -> None:
        self._watcher.use(with_certificates(self._watcher.source, self._https))
        self._render_again("certificates changed")

    def _render_again(self, reason: str, plan: Plan | None = None) -> None:
        """Apply the current renderer, unless a take-over is still waiting for its first server."""
        if self._watcher.source.followed is not None or not self._is_taking_over:
            self._balancer.use_renderer(self._watcher.source.renderer, reason, plan)

    def _note_decision(self, step: PlanStep, _now: float) -> None:
        self._is_taking_over &= not step.after.servers

    async def monitor_outages(self, _agent: Agent) -> None:
        """Log when HAProxy stops serving, and when it is back."""
        await self._haproxy_ready.wait()
        await self._outages.run()

    async def extend_dashboard(self, agent: Agent) -> None:
        """Add the load balancer to the agent's dashboard, API and metrics, if the agent serves them."""
        if agent.site is not None:
            reporter = self._control_plane_of(agent).reporter
            agent.site.add("lb", reporter.read_json, reporter.collect)

    async def serve_commands(self, agent: Agent) -> None:
        """Answer operators on the control socket, and other members by gossip."""
        await self._control_plane_of(agent).run()

    def _control_plane_of(self, agent: Agent) -> ControlPlane:
        if self._control_plane is None:
            self._control_plane = ControlPlane(
                agent,
                lambda: self._config,
                self._core,
                self._advise,
                self._served_certificates,
                lambda: self._retired,
            )
        return self._control_plane

    def _served_certificates(self) -> CertificateSet | None:
        running = self._applier.running
        return None if self._https is None else self._https.served_by(running.content if running else None)

    def _advise(self) -> str:
        renderer = self._watcher.source.renderer
        if self._advice[0] is not renderer:  # the dashboard asks often
            self._advice = renderer, health_check_note(renderer, self._controller.decisions.plan)
        return self._advice[1]

    async def _record_applied(self, config: ParsedConfig, reason: str, is_new: bool) -> int:
        """Record the configuration that HAProxy runs, and return its ID in the history."""
        if self._control_plane is not None:
            self._control_plane.drift.note(config)
        return await self._core.history.record_async(config.content, reason, is_new)

    async def handle_signals(self, signals: AsyncIterator[int], _agent: Agent) -> None:
        """Treat SIGUSR2, which is meant for HAProxy's master, as a request to check everything."""
        async for _ in signals:
            log.warning("SIGUSR2: checking file and worker; haproxy is reloaded when its file changes")
            self._applier.check_now()

    async def reconfigure(self, fresh: LbConfig, reload: SettingsReload) -> None:
        """Apply `reload`, which `prepare_reload` made from `fresh`. Log the settings that need a restart."""
        before = self._config
        if reload.interim is not None:
            # A new route may take requests from an existing route, so its backend must be ready first.
            await self._use(reload.interim, reload.https)
            await self._wait_for_servers({*self._config.backends} - {*before.backends})
        await self._use(reload.source, reload.https)
        self._retired = {*self._config.backends} - {*fresh.backends}
        self._applier.reconfigure(self._config.deployment)
        applied = ",".join(changed_keys(before, self._config))
        log.info("load balancer configuration reloaded", extra={"changed": applied})
        needs_restart = changed_keys(self._config, fresh)
        if self._config.backends[0] == fresh.backends[0] and {*self._config.backends} == {*fresh.backends}:
            needs_restart = [key for key in needs_restart if key != "backends"]  # the order has no effect
        if needs_restart:
            log.warning("configuration changed: restart to apply", extra={"keys": ",".join(needs_restart)})

    async def _wait_for_servers(self, backends: Set[str]) -> None:
        """Wait until each of `backends` that has servers has a healthy server, or until a timeout."""
        with trio.move_on_after(self._config.min_reload_interval + NEW_BACKEND_TIMEOUT):
            await trio.sleep(self._config.arrive_quiet)  # the servers are added with the next batch
            await self._controller.review()
            while True:
                planned = {server.backend for server in self._controller.decisions.plan.servers}
                healths = await self._balancer.healths()
                if backends & planned <= {s.backend for s, health in healths.items() if health is Health.UP}:
                    return
                await trio.sleep(NEW_BACKEND_POLL_INTERVAL)

    async def _use(self, source: BaseConfig, https: HttpsFiles | None) -> None:
        plan = await self._controller.replanned(source.with_static_entries(self._agent_plan_config))
        await self._balancer.prepare_renderer(source.renderer, plan)
        source = with_certificates(source, https)  # they may have changed since the validation
        self._plan_config = source.with_static_entries(self._agent_plan_config)
        self._config = source.settings
        self._watcher.use(source)
        if https is not self._https:
            self._https = https
            self._https_watch.cancel()
        self._controller.reconfigure(self._plan_config)
        self._render_again("configuration reloaded", self._controller.decisions.plan)

    def prepare_reload(self, fresh: LbConfig) -> SettingsReload:
        """Validate the reloadable settings of `fresh`, without applying them. This method blocks.

        Raises:
            ConfigError: the template cannot be read or rendered, or HAProxy rejects the result.
        """
        return validate_reload(self._config, fresh, self._file, self._https, self._agent_plan_config)

    async def end(self, exit_code: int) -> None:
        """Stop HAProxy after a clean leave with ``--stop-haproxy-on-exit``.

        Otherwise log that it keeps serving.
        """
        if not self._config.start_haproxy:
            return
        if self._config.stop_haproxy_on_exit and exit_code == EXIT_LEFT:
            with trio.CancelScope(shield=True):
                stopped = await stop_haproxy(self._supervisor, self._config)
            if stopped is not None:
                log.info("haproxy stopped", extra={"pid": stopped})
        elif self._supervisor.pid is not None:
            extra = {"pid": self._supervisor.pid, "stop_with": "gossip-lb stop-haproxy"}
            log.info("haproxy keeps serving", extra=extra)

    def _render(self, claims: Sequence[Registration]) -> bytes:
        return self._watcher.source.renderer.render(make_plan(claims, self._plan_config).plan)


def _make_state(haproxy: HAProxy) -> None:
    """Create an empty server state file. A missing one is a warning, which ``zero-warning`` makes an error.

    Raises:
        ConfigError: it cannot be written.
    """
    try:
        haproxy.reset_state_file()
    except HAProxyError as error:
        raise ConfigError(str(error)) from error


def _check_directories(*sockets: Path) -> None:
    """Check that the sockets' directories exist. HAProxy would only say that it cannot bind a socket.

    Raises:
        ConfigError: the directory of one of the sockets does not exist.
    """
    for socket in sockets:
        if not socket.parent.is_dir():
            raise ConfigError(
                f"haproxy cannot create its socket {socket}: create the directory {socket.parent}"
            )
