"""Runs a load balancer and its peers in the test's process."""

from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial

import trio

from gossip.agent import service
from gossip.agent.agent import EXIT_LEFT, Agent
from gossip.agent.config.settings import AgentConfig
from gossip.ipc.reload_bodies import ReloadResult
from lb.daemon.daemon import Daemon, open_daemon
from lb.daemon.reloads import SettingsSource
from lb.daemon.startup import open_site
from lb.demo.load import ClientConnection, Load, LoadTarget
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import configured_servers
from lb.haproxy.files.config_file import ConfigFile
from lb.settings.config import LbConfig
from lb.settings.loader import DEFAULT_TAGS, Settings, load_lb_config
from lb.site.host_facts import validator_of
from tests.support import profile
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, HAProxySite
from tests.support.waiting import eventually_async


def agent_config(name: str, tags: Mapping[str, str] | None = None, join: str = "") -> AgentConfig:
    return AgentConfig(
        node_name=name,
        bind=f"{HOST}:0",
        rpc_addr="",
        tags=dict(tags or {}),
        retry_join=(join,) if join else (),
        **profile.SETTINGS,
    )


def lb_config(site: HAProxySite, **more: object) -> LbConfig:
    flags: dict[str, object] = {
        "config_path": str(site.config),
        "master_socket": str(site.sockets.master),
        "admin_socket": str(site.sockets.admin),
        "listen": (f"{HOST}:{site.port}",),
        "stats_bind": "",
        "start_haproxy": True,
        "stop_haproxy_on_exit": True,
        "min_reload_interval": 0.1,
        "validate_timeout": 60,
        "reload_timeout": 60,
        "runtime_timeout": COMMAND_TIMEOUT,
    }
    return load_lb_config(flags | more, None, {})


class Balanced:
    """A running load balancer and what is around it."""

    def __init__(self, site: HAProxySite, nursery: trio.Nursery) -> None:
        self.site = site
        self.agent: Agent
        self.balancer: Daemon
        self.config: LbConfig  # the next reload reads this and `tags`
        self.tags = DEFAULT_TAGS
        self.haproxy = HAProxy(site.sockets, runtime_timeout=COMMAND_TIMEOUT)
        self._nursery = nursery
        self._peers: dict[str, trio.CancelScope] = {}

    async def join(self, name: str, **tags: str) -> Agent:
        """Start a peer that joins through the load balancer."""
        config = agent_config(name, tags, str(self.agent.driver.transport.address))
        return await self._nursery.start(self._run_peer, name, config)

    async def join_server(self, name: str, port: int) -> Agent:
        return await self.join(name, role="backend", port=str(port))

    def crash(self, name: str) -> None:
        """End a peer without a leave. From now on, the load balancer's agent detects failures."""
        profile.detect_failures(self.agent)
        self._peers[name].cancel()

    async def reload(self, **more: object) -> ReloadResult:
        """Reload with the settings that `balancing` would have for these arguments."""
        self.config = lb_config(self.site, **more)
        return await self.agent.reloader.reload()

    def servers(self) -> list[str]:
        return [place.name.server for place in configured_servers(self.site.config.read_bytes())]

    async def runs(self, *names: str) -> None:
        """Wait until file and worker have exactly these servers."""
        await eventually_async(lambda: self.servers() == sorted(names))

        async def is_running() -> bool:
            config = parse_config(self.site.config.read_bytes())
            if not await self.haproxy.describe_mismatch(config):
                return True
            # The worker keeps the servers of failed members for a while, in maintenance.
            kept = self.balancer._core.target.admin_states.wanted.kept
            with suppress(HAProxyError):
                has_digest = await self.haproxy.runtime.digest(config.digest_variable) == config.digest
                return has_digest and not await self.haproxy.describe_server_mismatch(config, None, kept)
            return False

        await eventually_async(is_running)

    async def _run_peer(self, name: str, config: AgentConfig, task_status) -> None:
        with trio.CancelScope() as self._peers[name]:
            await service.run(config, handle_signals=False, task_status=task_status)


def settings_of(config: LbConfig, tags: Mapping[str, str] = DEFAULT_TAGS) -> Settings:
    return Settings(agent_config("lb", tags), config)


def prepare(config: LbConfig) -> None:
    """Take the first step of a start: lock the directory, take the file over, and load the site."""
    with closing(ConfigFile(config.target, validator_of(config))) as file:
        open_site(settings_of(config), file)


def opened(config: LbConfig) -> AbstractAsyncContextManager[Daemon]:
    """Open a load balancer whose settings never change."""
    return open_daemon(settings_of(config), SettingsSource(lambda _: settings_of(config)))


@asynccontextmanager
async def balancing(site: HAProxySite, **more: object) -> AsyncIterator[Balanced]:
    config = lb_config(site, **more)
    source = SettingsSource(lambda _: settings_of(scene.config, scene.tags))
    async with open_daemon(settings_of(config), source) as daemon:
        try:
            async with trio.open_nursery() as nursery:
                scene = Balanced(site, nursery)
                scene.balancer, scene.config = daemon, config
                scene.agent = await nursery.start(partial(daemon.run, handle_signals=False))
                yield scene
                nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True):
                await daemon.end(EXIT_LEFT)


@asynccontextmanager
async def under_load(site):
    """Send requests meanwhile, none of which may fail."""
    load = Load(LoadTarget(HOST, site.port, "POST"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(load.run_client, keep_alive=True, think=lambda: 0.01))
        yield
        load.stop()
    assert load.tally.answered > 0
    assert load.tally.failures == {}


async def is_served_by(site, name):
    """Return whether the `WebServer` called `name` responds to the next request."""
    connection = ClientConnection(LoadTarget(HOST, site.port))
    with closing(connection), suppress(OSError):
        _, server, _ = await connection.get(closes=True)
        return server == name
    return False
