"""A small site of real processes, with a method for each operation that an operator or a deploy performs.

The site has three backends: `web` (HTTP and WebSockets), `rpc` (gRPC) and `db` (plain TCP). Each operation is
recorded with its time and its effect, so that the oracle can classify failed requests.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

import trio

from gossip.agent.leave_drain import BUDGET, LEAVE_TIME
from lb.drain.open_queries import MARGIN
from tests.e2e.availability.balancer import Balancer
from tests.e2e.availability.oracle import Record, Span
from tests.e2e.availability.processes import START_TIMEOUT, Place, end, start_and_wait
from tests.support.agents import OURS, free_block
from tests.support.waiting import eventually_async

PORTS = ("8000", "8001")
"""A web server listens on both ports, and its agent advertises one of them."""
LAST_SERVER_TIMEOUT = BUDGET - LEAVE_TIME - MARGIN
"""Seconds after which a load balancer releases a leaving server even if it has no replacement."""
POOLED_LIMIT = "--drain-timeout=8s"
"""A shorter drain limit. Pooled connections never close, so by default their servers would mostly wait."""
EXIT_NOT_RUNNING = 1
"""The exit code of an operator command if `gossip-lb` is not running."""
ATTEMPTS = 60


class Host:
    """A web server and its agent. Hold `lock` while operating on either."""

    def __init__(self, name: str, place: Place, pool: str) -> None:
        self.name = name
        self.place = place
        self.pool = pool
        self.port = PORTS[0]
        self.weight = "100"
        self.lock = trio.Lock()
        self.is_offered = False  # by a running agent
        self.is_drained = False  # by an operator
        self.web: trio.Process | None = None
        self.agent: trio.Process | None = None


def close(spans: list[Span], server: str, *, killed: bool = False, waited: bool = False) -> None:
    """End the current span of `server`, if there is one."""
    for span in spans:
        if span.server == server and span.until > time.monotonic():
            span.until, span.killed, span.waited = time.monotonic(), killed, waited


def loopback() -> Callable[[], Place]:
    """Return a function that allocates hosts on this machine's loopback interface."""
    block = free_block()
    numbers = iter(range(1, 255))
    return lambda: Place(f"{block}.{next(numbers)}")


class ProcessSite:
    """All processes of the site, and the record of the operations on them."""

    def __init__(self, folder: Path, find_place: Callable[[], Place], balancers: int = 1) -> None:
        self.folder = folder
        self.record = Record()
        self.notes: list[tuple[float, str]] = []
        self.hosts: dict[str, Host] = {}
        # keeps a retried command from being overtaken by the command that undoes it
        self._ordering = trio.Lock()
        self._find_place = find_place
        self.balancers = [
            Balancer(f"lb-{number}", find_place(), folder, self.note, self.record)
            for number in range(1, balancers + 1)
        ]

    @property
    def balancer(self) -> Balancer:
        """The first load balancer."""
        return self.balancers[0]

    def note(self, text: str) -> None:
        self.notes.append((time.monotonic(), text))

    async def start(self, pools: Mapping[str, str]) -> None:
        """Start the load balancers and the named servers, and wait until all servers are in rotation."""
        for name, pool in pools.items():
            self.hosts[name] = Host(name, self._find_place(), pool)
        async with trio.open_nursery() as nursery:
            for balancer in self.balancers:
                nursery.start_soon(balancer.start, self._seeds())
            for host in self.hosts.values():
                nursery.start_soon(self._start, host)
        await self.settle()

    async def settle(self) -> None:
        """Wait until every balancer uses every server."""

        async def is_settled() -> bool:
            return all([self.hosts.keys() <= await each.serving() for each in self.balancers])

        await eventually_async(is_settled, START_TIMEOUT)

    def _seeds(self) -> list[str]:
        """Return the seed addresses: those of the load balancers and of one server."""
        return [each.place.address for each in (*self.balancers, next(iter(self.hosts.values())))]

    async def stop(self) -> None:
        """Kill all processes."""
        with trio.CancelScope(shield=True):
            for process in [each for host in self.hosts.values() for each in (host.agent, host.web)]:
                if process is not None and process.returncode is None:
                    process.kill()
                    await process.wait()
            for balancer in self.balancers:
                await balancer.stop()

    async def add(self, name: str, pool: str) -> None:
        """Add a server, starting its web server and its agent at the same time."""
        host = self.hosts.get(name)
        if host is None:
            host = self.hosts[name] = Host(name, self._find_place(), pool)
        async with host.lock:
            if host.agent is None:
                await self._start(host)

    async def remove(self, name: str) -> None:
        """Remove a server permanently."""
        async with self.hosts[name].lock:
            await self._leave(self.hosts[name])

    async def restart(self, name: str) -> None:
        """Deploy by restarting: the agent leaves, the web server stops, and both start again."""
        host = self.hosts[name]
        async with host.lock:
            if await self._leave(host):
                await self._start(host)

    async def replace(self, name: str) -> int:
        """Deploy while the agent keeps running, waiting for the load balancers. Return the last exit code."""
        host = self.hosts[name]
        async with host.lock:
            if host.agent is None or host.web is None:
                return 0
            self._offer(host, False)
            limit = [POOLED_LIMIT] if host.pool == "db" else []
            code = await self._order("gossip", "drain", *limit, f"--rpc-addr={self._rpc(host)}")
            if code == 0:
                close(self.record.up, name)
                await end(host.web)
                await self._start_web(host)
                self.record.up.append(Span(name, host.pool, time.monotonic()))
                code = await self._order("gossip", "undrain", f"--rpc-addr={self._rpc(host)}")
            self._offer(host, True)
            return code

    async def restart_agent(self, name: str) -> None:
        """Restart the agent, as an upgrade does. The web server keeps running."""
        host = self.hosts[name]
        async with host.lock:
            if await self._stop_agent(host):
                await self._start_agent(host)

    async def stop_agent(self, name: str) -> None:
        """Stop the agent until `start_agent`. The web server keeps running."""
        async with self.hosts[name].lock:
            await self._stop_agent(self.hosts[name])

    async def start_agent(self, name: str) -> None:
        """Start an agent that was stopped."""
        host = self.hosts[name]
        async with host.lock:
            if host.agent is None and host.web is not None and host.web.returncode is None:
                await self._start_agent(host)

    async def kill(self, name: str) -> None:
        """Simulate a short power failure of the host."""
        host = self.hosts[name]
        async with host.lock:
            if host.agent is not None and host.web is not None:
                close(self.record.up, name, killed=True)
                self._offer(host, False)
                host.web.kill()
                host.agent.kill()
                await host.web.wait()
                await host.agent.wait()
                await self._start(host)

    async def kill_agent(self, name: str) -> None:
        """Crash the agent and start it again, as its supervisor would."""
        host = self.hosts[name]
        async with host.lock:
            if host.agent is not None:
                self._offer(host, False)
                host.agent.kill()
                await host.agent.wait()
                await self._start_agent(host)

    async def _start(self, host: Host) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._start_web, host)
            nursery.start_soon(self._start_agent, host)
        self.record.up.append(Span(host.name, host.pool, time.monotonic()))

    async def _start_web(self, host: Host) -> None:
        command = [*host.place.prefix, sys.executable, "-m", "tests.e2e.availability.web"]
        host.web = await trio.lowlevel.open_process(
            [*command, host.name, host.place.address, *PORTS],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True,
        )  # fmt: skip
        assert host.web.stdout is not None
        with trio.fail_after(START_TIMEOUT):
            assert await host.web.stdout.receive_some(), f"{host.name}'s web server did not start"

    async def _start_agent(self, host: Host) -> None:
        tags = {"role": "backend", "port": host.port, "pool": host.pool, "weight": host.weight}
        flags = [f"--node={host.name}", f"--bind={host.place.address}", f"--rpc-addr={self._rpc(host)}"]
        flags += [f"--retry-join={seed}" for seed in self._seeds() if seed != host.place.address]
        flags += ["--retry-interval=1s", *(f"--tag={key}={value}" for key, value in tags.items())]
        command = [*host.place.prefix, *OURS, "agent", *flags]
        host.agent = await start_and_wait(command, self.folder / f"{host.name}.log")
        self._offer(host, True)

    def _offer(self, host: Host, is_offered: bool) -> None:
        host.is_offered = is_offered
        self._note_duty(host)

    def _note_duty(self, host: Host) -> None:
        close(self.record.duty, host.name)
        if host.is_offered and not host.is_drained:
            self.record.duty.append(Span(host.name, host.pool, time.monotonic()))

    def _rpc(self, host: Host) -> str:
        return f"unix:{self.folder}/{host.name}.sock"

    async def _stop_agent(self, host: Host) -> bool:
        agent, host.agent = host.agent, None
        if agent is None:
            return False
        self._offer(host, False)
        await end(agent)
        self.note(f"  {host.name} has left")
        return True

    async def _leave(self, host: Host) -> bool:
        begin = time.monotonic()
        if not await self._stop_agent(host):
            return False
        assert host.web is not None
        close(self.record.up, host.name, waited=time.monotonic() - begin > LAST_SERVER_TIMEOUT)
        await end(host.web)
        self.note(f"  {host.name}'s web server has ended")
        return True

    async def tag(self, name: str, key: str, value: str) -> None:
        """Change `port`, `weight` or `pool` of a running server."""
        host = self.hosts[name]
        async with host.lock:
            if host.agent is None:
                return
            setattr(host, key, value)
            if key == "pool":
                close(self.record.up, name)
                self._offer(host, False)
            await self._order("gossip", "tags", f"--set={key}={value}", f"--rpc-addr={self._rpc(host)}")
            if key == "pool":
                self.record.up.append(Span(name, value, time.monotonic()))
                self._offer(host, True)

    async def _order(self, module: str, *words: str) -> int:
        done = await trio.run_process(
            [sys.executable, "-m", module, *words], check=False, capture_stdout=True, capture_stderr=True
        )
        said = (done.stdout + done.stderr).decode().strip().replace("\n", " / ")
        self.note(f"  {module} {words[0]}: exit {done.returncode} {said[:200]}")
        return done.returncode

    async def _run_operator_command(self, *words: str, balancer: Balancer | None = None) -> None:
        """Run an operator command, and retry it while `gossip-lb` is not running."""
        config = (balancer or self.balancer).config
        for _ in range(ATTEMPTS):
            if await self._order("lb", *words, f"--config-path={config}") != EXIT_NOT_RUNNING:
                return
            await trio.sleep(0.5)

    async def drain(self, name: str) -> None:
        async with self._ordering:
            self.hosts[name].is_drained = True
            self._note_duty(self.hosts[name])
            await self._run_operator_command("drain", name)

    async def undrain(self, name: str) -> None:
        async with self._ordering:
            await self._run_operator_command("undrain", name)
            self.hosts[name].is_drained = False
            self._note_duty(self.hosts[name])

    async def freeze(self, balancer: Balancer | None = None) -> None:
        async with self._ordering:
            await self._run_operator_command("freeze", balancer=balancer)
            self.record.frozen.append(Span("", "", time.monotonic()))

    async def release(self) -> None:
        """Release the freeze. Wait for the freeze to take effect first, since gossip-lb may be restarting."""
        async with self._ordering:
            await self._run_operator_command("release")
            close(self.record.frozen, "")
