"""Helpers for tests against a real HAProxy: rendered configurations, web servers and a supervisor."""

import os
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import h11
import trio

from gossip.serf.members import MemberStatus
from lb.demo.web import WebServer
from lb.haproxy.api.client import HAProxy, Sockets
from lb.haproxy.api.master import Processes
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from lb.haproxy.process.master_process import haproxy_command
from lb.haproxy.process.supervisor import Supervisor
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import MemberFact, Plan, PlanConfig, plan_members
from tests.support.isolation import free_block, free_port_on
from tests.support.waiting import TIMEOUT, eventually_async

HOST = f"{free_block()}.1"
"""The address of this test process."""

COMMAND_TIMEOUT = 10.0
"""Seconds for one command. A starting master may never respond, so a wait needs time for further commands."""


def free_port(host: str = HOST) -> int:
    return free_port_on(host)


class HAProxySite:
    """The directory, sockets and renderer for one HAProxy instance."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.config = directory / "haproxy.cfg"
        self.port = free_port()
        self.sockets = Sockets(directory / "m.sock", directory / "a.sock", directory / "state")
        self.render_config = RenderConfig(
            frontends=(Frontend("http", (f"{HOST}:{self.port}",), "web"),),
            stats_bind=None,
            admin_socket=str(self.sockets.admin),
            state_file=str(self.sockets.state_file),
        )
        self.renderer = Renderer(self.render_config)
        self.plan_config = PlanConfig(allow_loopback=True)
        self.haproxy = HAProxy(self.sockets, runtime_timeout=COMMAND_TIMEOUT, reload_timeout=TIMEOUT)

    def content(self, servers: dict[str, int]) -> bytes:
        """Return a haproxy.cfg for servers that listen on the given ports of `HOST`."""
        return self.renderer.render(self.plan(servers))

    def plan(self, servers: dict[str, int]) -> Plan:
        """Return the plan for servers that listen on the given ports of `HOST`."""
        facts = [
            MemberFact(name, MemberStatus.ALIVE, HOST, {"role": "backend", "port": str(port)})
            for name, port in servers.items()
        ]
        return plan_members(facts, self.plan_config).plan

    def render(self, facts: Sequence[MemberFact]) -> bytes:
        """Return a haproxy.cfg for these members."""
        return self.renderer.render(plan_members(facts, self.plan_config).plan)

    def supervisor(self, command: Sequence[str] | None = None, stop_timeout: float = 1.0) -> Supervisor:
        command = command or haproxy_command("haproxy", self.config, self.sockets.master)
        record = ProcessRecord(self.directory / RECORD_NAME)
        return Supervisor(command, self.config, self.haproxy.master, record, stop_timeout)

    @asynccontextmanager
    async def running(self, content: bytes) -> AsyncIterator[Supervisor]:
        """Run HAProxy with the configuration `content` until the block exits."""
        self.config.write_bytes(content)
        self.haproxy.reset_state_file()
        supervisor = self.supervisor()
        async with trio.open_nursery() as nursery:
            await nursery.start(supervisor.run)
            await self.haproxy.confirm(parse_config(content), trio.current_time() + TIMEOUT)
            # the master socket opens after the worker's socket
            await eventually_async(self.haproxy.processes)
            try:
                yield supervisor
            finally:
                nursery.cancel_scope.cancel()
                with trio.CancelScope(shield=True):
                    await supervisor.stop()


class Gate:
    """Delays the responses of `web_servers` while it is closed.

    Use a gate instead of a `delay` if a request must still be in flight at a later step of the test.
    """

    def __init__(self, *, is_open: bool = False) -> None:
        self.requests = 0  # the number of requests that have arrived at the gate
        self._opened = trio.Event()
        if is_open:
            self.open()

    def open(self) -> None:
        """Let the servers respond to waiting and later requests."""
        self._opened.set()

    def close(self) -> None:
        """Make later requests wait."""
        if self._opened.is_set():
            self._opened = trio.Event()

    async def wait(self) -> None:
        """Count a request, and wait until the gate is open."""
        self.requests += 1
        await self._opened.wait()


class GatedServer(WebServer):
    """A web server that responds only while its gate is open."""

    def __init__(self, name: str, delay: float, gate: Gate) -> None:
        super().__init__(name, delay)
        self._gate = gate

    async def _next_request(self, stream: trio.SocketStream, http: h11.Connection) -> h11.Request | None:
        request = await super()._next_request(stream, http)
        if request is not None:
            await self._gate.wait()
        return request


@asynccontextmanager
async def web_servers(
    *names: str, delay: float = 0.0, gate: Gate | None = None
) -> AsyncIterator[dict[str, int]]:
    """Run web servers on free ports of `HOST`, and yield their ports by name."""
    async with trio.open_nursery() as nursery:
        ports: dict[str, int] = {}
        servers = [GatedServer(name, delay, gate) if gate else WebServer(name, delay) for name in names]
        for name, server in zip(names, servers, strict=True):
            ports[name] = await nursery.start(partial(server.run, HOST, 0))
        yield ports
        nursery.cancel_scope.cancel()


def is_alive(pid: int) -> bool:
    """Return whether a process is running. A zombie does not count as running."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def end_haproxy(found: Processes) -> None:
    """Kill all processes of one HAProxy. A master that is re-executing itself would miss a SIGTERM."""
    for pid in (found.master, found.worker, *found.old_workers):
        with suppress(ProcessLookupError):
            if pid is not None:
                os.kill(pid, signal.SIGKILL)
