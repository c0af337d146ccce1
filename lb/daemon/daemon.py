"""The parts of one load balancer, wired together: file, HAProxy, supervisor, decisions, and their tasks."""

import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
import trio

from gossip.agent.service import EXIT_LEFT, Agent, Panel
from gossip.errors import ConfigError
from gossip.settings.setting import live_settings
from lb.api.commands import CommandHandlers
from lb.api.queries import QueryHandlers
from lb.api.server import SOCKET_NAME, serve
from lb.config import LbConfig
from lb.controller import Controller
from lb.daemon.base_config import find_base_config
from lb.daemon.config_watcher import ConfigWatcher
from lb.daemon.fast_start import Start
from lb.drain.drain_query import DrainReport
from lb.drain.ready_query import UseReport
from lb.drift.monitor import DriftMonitor
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.failover.hung_servers import HungServerFailover
from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.haproxy.files.directory import SwapError
from lb.haproxy.files.external_edit import OnForeignEdit, keep_edit
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.files.history import FOLDER_NAME, History
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.haproxy.process.discovery import RECORD_NAME, Record
from lb.haproxy.process.graceful_stop import end_when_answered, wait_for_worker
from lb.haproxy.process.inspection import files_read_by
from lb.haproxy.process.master_process import haproxy_command
from lb.haproxy.process.outage_monitor import OutageMonitor
from lb.haproxy.process.supervisor import Supervisor
from lb.haproxy.render.lint import about_checks
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.render.template_check import rehearse
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.restore import RestoredServers, restore_servers
from lb.operator_drain.replication import DrainReplication
from lb.operator_drain.store import DrainStore, FullError
from lb.peer_cache import keep_view
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.state_files import DamagedError
from lb.status.outcome import Outcomes
from lb.status.reporter import GRACE, StatusReporter

log = logging.getLogger("lb")

LIVE_SETTINGS = live_settings(LbConfig)
"""Settings that a reload changes in a running load balancer; all others need a restart."""


class Daemon:
    """All parts of one load balancer, wired together.

    `open` it before the agent starts, pass `observe` and `panels` to the agent, `close` it at the end.
    """

    def __init__(self, config: LbConfig, plan_config: PlanConfig) -> None:
        self._config = config
        self._file = ConfigFile(config.target, config.validator)
        source = find_base_config(config, read_from_disk(self._file))
        self._renderer = source.renderer
        without_file, plan_config = plan_config, source.with_own(plan_config)
        self._plan_config = plan_config
        self._haproxy = HAProxy(
            config.sockets, runtime_timeout=config.runtime_timeout, reload_timeout=config.reload_timeout
        )
        self._stand_in = FallbackConfig(self._file)
        self._supervisor = make_supervisor(config, self._haproxy, self._prepare_start)
        self._deployment = ConfigApplier(
            self._file, self._haproxy, config.deployment, lambda: self._supervisor.last_alert
        )
        self._balancer = HAProxyBalancer(self._renderer, self._deployment, self._haproxy.runtime)
        self._controller = Controller(config.settle, plan_config, self._balancer)
        self._deployment.worker.review = self._controller.review
        self._rescue = HungServerFailover(self._balancer, self._haproxy, self._controller.avoid)
        self._overview: StatusReporter | None = None
        self._drains = DrainStore(self._file)
        self._history = History(config.target.with_name(FOLDER_NAME))
        self._deployment.witness = self._witness
        self._drift: DriftMonitor | None = None
        self._deployment.custody.is_shared = source.is_shared
        self._edits = ConfigWatcher(
            source,
            without_file,
            lambda: self._config,
            self._deployment,
            self._controller,
            self._balancer,
        )
        self._advice: tuple[ConfigRenderer | None, str] = None, ""  # and the renderer that it is about
        self._origin = FileOrigin.NOWHERE
        self._settled = trio.Event()  # HAProxy answers, or is not under our supervision
        self._outages = OutageMonitor(self._haproxy.runtime, self._haproxy.master, self._note_start)
        self.signals: AsyncIterator[int] | None = None  # SIGUSR2, if it is handled
        self._supervisor.on_exit = self._outages.note_exit
        self.observe = self._controller.observe

    def open(self) -> RestoredServers:
        """Lock the file and make sure that it exists; blocks.

        Raises:
            ConfigError: the directory cannot be used, or the template cannot be rendered.
            SwapError: HAProxy refuses the starter configuration, or it cannot be written.
        """
        is_persons = self._edits.source.followed is not None
        sockets = self._config.sockets
        if self._config.start_haproxy:
            _check_directories(sockets.master, sockets.admin)
        elif is_persons:  # which may get the line that makes HAProxy create the second one
            _check_directories(sockets.admin)
        self._file.open()
        try:
            if is_persons and not sockets.state_file.is_file():
                _make_state(self._haproxy)
            self._haproxy.end_handover()
            self._deployment.pause.load()
            self._load_drains()
            inheritance = restore_servers(self._file, self._plan_config)
            if self._must_write():
                # HAProxy may be started with it at any time, by us or by somebody else.
                self._file.swap(self._render(inheritance.claims))
            elif self._edits.source.is_shared:
                self._look_at_shared(self._render(inheritance.claims))
            else:
                self._render(())  # a broken template should be reported now
        except BaseException:
            self._file.close()
            raise
        return inheritance

    def _load_drains(self) -> None:
        try:
            self._drains.load()
        except (SwapError, DamagedError, FullError) as error:
            log.warning("cannot read the drained servers", extra={"reason": str(error)})
        self._controller.drain(self._drains.members)

    def _look_at_shared(self, wanted: bytes) -> None:
        """Report a file that does not work; otherwise let the HAProxy that we start begin with `wanted`.

        Raises:
            ConfigError: the file does not work, and there is nothing else to start HAProxy with.
        """
        if self._edits.source.is_part(wanted):
            return
        try:
            if self._config.start_haproxy:
                self._file.swap(wanted)
            else:
                self._file.validate(wanted)
        except RejectedError as error:
            is_running = bool(files_read_by(self._config.sockets.present_master()))
            if self._config.start_haproxy and not is_running and self._file.read_good() is None:
                raise ConfigError(f"cannot start haproxy with {self._file.target}: {error}") from error
            extra = {"file": self._file.target, "reason": str(error)}
            log.error("haproxy refuses its file: it could not be started again", extra=extra)  # noqa: TRY400
        except SwapError as error:
            log.warning("cannot try the configuration", extra={"reason": str(error)})

    def _prepare_start(self) -> None:
        try:
            self._haproxy.forget_state()
            if self._edits.source.is_shared:
                self._stand_in.lend()
        except (HAProxyError, SwapError) as error:  # requests wait for it, whatever is wrong with our files
            log.warning("cannot prepare haproxy's start", extra={"reason": str(error)})

    def _note_start(self) -> None:
        self._stand_in.give_back()
        self._deployment.look_again()

    def _must_write(self) -> bool:
        """Tell whether the file must be written before HAProxy reads it; keep a copy of lost content."""
        found = read_from_disk(self._file)
        if found.origin is not FileOrigin.REPAIRED or found.content is None:
            return found.content is None
        if self._config.on_foreign_edit is OnForeignEdit.HOLD or self._deployment.pause.freeze:
            return False
        keep_edit(self._file, found.good, found.content)
        return True

    def close(self) -> None:
        """Unlock the file."""
        self._file.close()

    def begin(self, inheritance: RestoredServers) -> None:
        """Start from the inheritance of an earlier life; call it once Trio's clock is running."""
        self._origin = inheritance.origin
        self._controller.start_from(inheritance.claims, is_replacing=inheritance.origin is FileOrigin.FOREIGN)

    @property
    def panels(self) -> Sequence[Panel]:
        """The tasks to run beside the agent; a panel that fails is restarted, and disturbs no other."""
        pieces = (self.supervise, self.deploy, self.decide, self.watch, self.remember, self.obey, self.show)
        return (*pieces, self.follow, self.answer, self._rescue.run)

    async def check(self) -> None:
        """Check whether HAProxy can be run at all, before gossip begins.

        Raises:
            ConfigError: another HAProxy is in the way, or there is none to start.
        """
        if self._config.start_haproxy:
            try:
                await self._supervisor.check()
            except HAProxyError as error:
                raise ConfigError(str(error)) from error

    async def supervise(self, _agent: Agent) -> None:
        """Keep HAProxy running, if configured; if cancelled, leave HAProxy as it is."""
        log.info(
            "configuration file inspected", extra={"file": self._config.target, "origin": self._origin.value}
        )
        if not self._config.start_haproxy:
            self._settled.set()
            return
        async with trio.open_nursery() as nursery:
            await nursery.start(self._supervisor.run)
            # Before any comparison: HAProxy needs a moment until it can report what it runs.
            is_ready = await self._haproxy.wait_ready()
            await trio.to_thread.run_sync(self._stand_in.give_back)
            found = {"adopted": self._supervisor.is_adopted, "answers": is_ready}
            log.info("haproxy supervised", extra={"pid": self._supervisor.pid, **found})
            self._settled.set()

    async def deploy(self, _agent: Agent) -> None:
        """Bring decisions into effect."""
        await self._settled.wait()
        await self._deployment.run()

    async def decide(self, agent: Agent) -> None:
        """Turn members into decisions."""
        await self._settled.wait()
        await self._controller.run(agent)

    async def remember(self, agent: Agent) -> None:
        """Keep the members' addresses for the next start."""
        await keep_view(agent.driver.node, self._config.view_file)

    async def follow(self, _agent: Agent) -> None:
        """Bring a person's edits of his own file into effect."""
        await self._settled.wait()
        await self._edits.run()

    async def watch(self, _agent: Agent) -> None:
        """Report when HAProxy does not serve."""
        await self._settled.wait()
        await self._outages.run()

    async def show(self, agent: Agent) -> None:
        """Add the balancer to the agent's page, API and metrics, if it has them."""
        if agent.site is not None:
            overview = self._overview_beside(agent)
            agent.site.add("lb", overview.read, overview.collect)

    async def answer(self, agent: Agent) -> None:
        """Answer the commands of a person on this machine."""
        overview = self._overview_beside(agent)
        runtime = self._haproxy.runtime
        desk = QueryHandlers(
            overview, self._controller, self._balancer, self._deployment, runtime, self._history
        )
        overview.drained = lambda: self._drains.members
        overview.obstacle = lambda: self._rescue.obstacle
        overview.advice = self._advise
        outcomes = Outcomes(agent, self._controller, self._deployment, runtime, overview)
        exchange = DrainReplication(agent, self._drains, self._controller, outcomes)
        orders = CommandHandlers(
            self._balancer, self._deployment, self._history, self._drains, exchange, outcomes
        )
        self._drift = self._watch_drift(agent, exchange.peers)
        if (running := await trio.to_thread.run_sync(self._file.read_good)) is not None:
            self._drift.note(running)
        drains = DrainReport(agent, self._controller, self._haproxy, self._obstacle)
        agent.before_finish_leave = drains.finish
        async with trio.open_nursery() as nursery:
            nursery.start_soon(exchange.run)
            nursery.start_soon(drains.run)
            nursery.start_soon(UseReport(agent, self._controller, self._haproxy, self._obstacle).run)
            nursery.start_soon(self._drift.run)
            await serve(self._config.target.with_name(SOCKET_NAME), desk.routes | orders.routes)

    def _obstacle(self) -> str:
        return self._deployment.pause.words

    def _watch_drift(self, agent: Agent, peers: Callable[[], Sequence[str]]) -> DriftMonitor:
        config = self._config
        watch = DriftMonitor(
            agent, peers, f"{config.role_tag}={config.role}", config.backends, config.settle_max + GRACE
        )
        self._overview_beside(agent).drifted = lambda: watch.drifted
        return watch

    def _advise(self) -> str:
        source = self._edits.source
        renderer = self._renderer if source.followed is None else source.renderer
        if self._advice[0] is not renderer:  # `status` and the page ask often
            self._advice = renderer, about_checks(renderer, self._controller.decisions.plan)
        return self._advice[1]

    async def _witness(self, content: bytes, reason: str, is_new: bool) -> int:
        """Record what HAProxy runs; return the ID of the change in the history."""
        if self._drift is not None:
            self._drift.note(content)
        return await self._history.witness(content, reason, is_new)

    def _overview_beside(self, agent: Agent) -> StatusReporter:
        if self._overview is None:
            wake = agent.site.wake if agent.site is not None else lambda: None
            socket = CommandSocket(self._config.sockets.admin, self._config.runtime_timeout)
            self._overview = StatusReporter(agent, wake, self._controller, self._deployment, socket)
        return self._overview

    async def obey(self, _agent: Agent) -> None:
        """Treat SIGUSR2, which is meant for HAProxy's master, as a request to check everything."""
        if self.signals is not None:
            async for _ in self.signals:
                log.warning("SIGUSR2: checking file and worker; haproxy is reloaded when its file changes")
                self._deployment.look_again()

    def reconfigure(self, fresh: LbConfig, renderer: ConfigRenderer) -> None:
        """Apply the settings that may change at run time, and name those that need a restart."""
        before = self._config
        changed = [key for key in LbConfig.__struct_fields__ if getattr(before, key) != getattr(fresh, key)]
        live = {key: getattr(fresh, key) for key in LIVE_SETTINGS}
        self._config = msgspec.structs.replace(before, **live)
        self._deployment.reconfigure(self._config.deployment)
        self._renderer = renderer
        self._balancer.use_renderer(renderer)
        applied = ",".join(key for key in changed if key in LIVE_SETTINGS)
        log.info("load balancer configuration reloaded", extra={"changed": applied})
        if needs_restart := [key for key in changed if key not in LIVE_SETTINGS]:
            log.warning("configuration changed: restart to apply", extra={"keys": ",".join(needs_restart)})

    def renderer_for(self, fresh: LbConfig) -> ConfigRenderer:
        """Return a tested renderer for the live part of `fresh`; blocks.

        Raises:
            ConfigError: the template cannot be read or rendered, or HAProxy refuses the result.
        """
        if new := sorted({*fresh.routes.values()} - {*self._config.backends}):
            raise ConfigError(f"the routes lead to a new backend, {new[0]}: restart gossip-lb for it")
        live = {key: getattr(fresh, key) for key in LIVE_SETTINGS}
        config: LbConfig = msgspec.structs.replace(self._config, **live)
        renderer = find_base_config(config, read_from_disk(self._file)).renderer
        content = rehearse(renderer, self._plan_config, str(config.sockets.admin))
        try:
            self._file.validate(content)
        except SwapError as error:
            raise ConfigError(f"cannot use the template: {error}") from error
        return renderer

    async def end(self, exit_code: int) -> None:
        """Stop HAProxy if configured and the leave was clean, otherwise log that it continues to serve."""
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
        return self._renderer.render(make_plan(claims, self._plan_config).plan).content


def _make_state(haproxy: HAProxy) -> None:
    """Make an empty state file: a missing one is a warning, which a person's ``zero-warning`` makes an error.

    Raises:
        ConfigError: it cannot be written.
    """
    try:
        haproxy.forget_state()
    except HAProxyError as error:
        raise ConfigError(str(error)) from error


def _check_directories(*sockets: Path) -> None:
    """Check the directories of sockets; HAProxy would only report that it cannot bind a socket.

    Raises:
        ConfigError: the directory of one of the sockets does not exist.
    """
    for socket in sockets:
        if not socket.parent.is_dir():
            raise ConfigError(
                f"haproxy cannot create its socket {socket}: create the directory {socket.parent}"
            )


async def stop_haproxy(supervisor: Supervisor, config: LbConfig) -> int | None:
    """End the HAProxy that `supervisor` may stop; return its process id, None if there is none."""
    recorded, master = Record(config.beside(RECORD_NAME)).find(), config.sockets.master
    if recorded is not None:
        await trio.to_thread.run_sync(wait_for_worker, master)
    async with trio.open_nursery() as nursery:
        if recorded is not None:  # waits for its end, which `stop` begins
            nursery.start_soon(
                trio.to_thread.run_sync, end_when_answered, master, recorded.pid, config.stop_timeout
            )
        stopped = await supervisor.stop()
    if stopped is not None:
        with suppress(OSError):  # the next run would wait for an answer
            master.unlink(missing_ok=True)
    return stopped


def make_supervisor(
    config: LbConfig, haproxy: HAProxy, prepare: Callable[[], object] | None = None
) -> Supervisor:
    """Return the supervisor of the HAProxy that `config` describes; it has not looked for one yet."""
    start = start_of(config)
    record = Record(Path(start.record))
    return Supervisor(
        start.command,
        Path(start.config),
        haproxy.master,
        record,
        config.stop_timeout,
        prepare or haproxy.forget_state,
    )


def start_of(config: LbConfig, settings: str = "") -> Start:
    """Return how HAProxy is started; `settings` is the digest of where `config` comes from."""
    path = Path(config.config_path).absolute()  # a symbolic link may lead elsewhere at the next reload
    sockets = config.sockets
    return Start(
        settings,
        haproxy_command(config.haproxy_binary, path, sockets.master),
        str(path),
        str(sockets.master),
        str(sockets.state_file),
        str(config.beside(RECORD_NAME)),
    )
