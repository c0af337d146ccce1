"""Kills a load balancer repeatedly while its cluster changes, and checks the invariants after each kill.

The load balancer runs as a process, and HAProxy keeps running when it is killed. The other members run inside
the test process. One member alternates between two ports, and each move causes a configuration update. A
client sends requests through HAProxy throughout, and no request may fail.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random

import trio

from gossip.agent import service
from gossip.agent.config.settings import AgentConfig
from gossip.agent.service import Agent
from lb.demo.load import Load, LoadTarget
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import configured_servers, is_unedited_generated
from lb.haproxy.files.config_file import content_hash
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.worker_record import RECORD_NAME
from tests.support.forked import Forked
from tests.support.real_haproxy import HOST, HAProxySite, end_haproxy, free_port, web_servers
from tests.support.site import BALANCER
from tests.support.waiting import eventually_async

EAGER = {
    "GOSSIP_LB_ARRIVE_QUIET": "0.05s",
    "GOSSIP_LB_MIN_RELOAD_INTERVAL": "0s",
    "GOSSIP_LB_RECONCILE_INTERVAL": "1s",
    "GOSSIP_LB_RUNTIME_TIMEOUT": "5s",
    "GOSSIP_LB_RELOAD_TIMEOUT": "20s",
    "GOSSIP_LB_VALIDATE_TIMEOUT": "60s",
}


class CrashingBalancer:
    """The load balancer process that is killed and restarted, together with its cluster."""

    def __init__(self, site: HAProxySite) -> None:
        self.site = site
        self.load = Load(LoadTarget(HOST, site.port))
        self.ports: dict[str, int] = {}
        self.mover: Agent
        self.kills = 0
        self.process: Forked | None = None
        self._bind = f"{HOST}:{free_port()}"
        self._log = site.directory / "lb.log"

    def start(self, *flags: str, master_socket: Path | None = None) -> None:
        """Start the load balancer, which adopts the HAProxy process of the previous run."""
        site = self.site
        command = [
            *(*BALANCER, "run", "--config-path", str(site.config)),
            *("--master-socket", str(master_socket or site.sockets.master)),
            *("--admin-socket", str(site.sockets.admin), "--state-file", str(site.sockets.state_file)),
            *("--listen", f"{HOST}:{site.port}", "--stats-bind", "", "--node", "lb", "--bind", self._bind),
            *("--rpc-addr", "", "--profile", "local", "--join", str(self.mover.driver.transport.address)),
            *flags,
        ]
        self.process = Forked(command, self._log, env={**os.environ, **EAGER})

    async def kill(self) -> None:
        """Send SIGKILL to the load balancer."""
        assert self.process is not None
        self.process.kill()
        await trio.to_thread.run_sync(self.process.wait)
        self.kills += 1

    async def wait_dead(self) -> None:
        """Wait until another task or process has killed the load balancer."""
        assert self.process is not None
        await eventually_async(lambda: self.process.poll() is not None, 60)
        self.kills += 1

    def swaps(self) -> int:
        """Return the number of configuration updates that all runs have logged."""
        return self._log.read_bytes().count(b"event=lb.swap")

    def move(self) -> None:
        """Make the moving server advertise its other port, which triggers a configuration update."""
        now = int(self.mover.driver.node.tags["port"])
        other = next(port for name, port in self.ports.items() if name in ("m1", "m2") and port != now)
        tags = {"role": "backend", "port": str(other)}
        self.mover.driver.apply(lambda node, at: node.set_tags(tags, at))

    async def assert_intact(self) -> None:
        """Assert that haproxy.cfg is complete and valid, and that HAProxy serves requests."""
        content = self.site.config.read_bytes()
        assert is_unedited_generated(content), content.decode("utf-8", "replace")
        copy = self.site.directory / "copy.cfg"
        copy.write_bytes(content)
        error = await trio.to_thread.run_sync(
            partial(Validator(timeout=60).check, copy, shown_as=self.site.config)
        )
        assert error is None
        answered = self.load.tally.answered
        await eventually_async(lambda: self.load.tally.answered > answered)
        assert self.load.tally.failures == {}, self.load.tally.failures

    async def assert_recovered(self) -> None:
        """Assert that haproxy.cfg, HAProxy's worker and the cluster membership match again."""
        wanted = int(self.mover.driver.node.tags["port"])

        async def agrees() -> bool:
            content = self.site.config.read_bytes() if self.site.config.exists() else b""
            ports = {place.name.server: place.port for place in configured_servers(content)}
            if ports != {"stay": self.ports["stay"], "mover": wanted}:
                return False
            if await self.site.haproxy.describe_mismatch(parse_config(content)):
                return False
            # Wait until the load balancer has recorded its worker. Otherwise the next run would begin with a
            # reload.
            record = self.site.directory / RECORD_NAME
            return record.exists() and content_hash(content).encode() in record.read_bytes()

        await eventually_async(agrees, 60)

    async def stop_haproxy(self) -> None:
        """Stop the HAProxy that the load balancer left running, even in the middle of a reload."""
        with trio.move_on_after(3):
            await eventually_async(self.site.haproxy.processes)
            found = await self.site.haproxy.processes()
            if found is not None:
                end_haproxy(found)


@asynccontextmanager
async def victim(site: HAProxySite) -> AsyncIterator[CrashingBalancer]:
    """Run the cluster, HAProxy and the load. The load balancer that starts HAProxy is killed at once."""
    scene = CrashingBalancer(site)
    async with web_servers("stay", "m1", "m2") as scene.ports, trio.open_nursery() as nursery:
        run_peer = partial(service.run, handle_signals=False)
        scene.mover = await nursery.start(run_peer, _peer("mover", scene.ports["m1"]))
        seed = str(scene.mover.driver.transport.address)
        await nursery.start(run_peer, _peer("stay", scene.ports["stay"], seed))
        scene.start("--start-haproxy")
        try:
            await scene.assert_recovered()
            pause = Random(site.port).random
            for keep_alive in (True, True, False):
                client = partial(scene.load.run_client, keep_alive=keep_alive, think=lambda: 0.02 * pause())
                nursery.start_soon(client)
            yield scene
            scene.load.stop()
            await eventually_async(lambda: scene.load.tally.sent == scene.load.tally.answered)
        finally:
            with trio.CancelScope(shield=True):
                if scene.process is not None and scene.process.poll() is None:
                    await scene.kill()
                await scene.stop_haproxy()
        nursery.cancel_scope.cancel()


def _peer(name: str, port: int, join: str = "") -> AgentConfig:
    return AgentConfig(
        node_name=name,
        bind=f"{HOST}:0",
        rpc_addr="",
        profile="local",
        tags={"role": "backend", "port": str(port)},
        start_join=(join,) if join else (),
    )


async def kill_at_random(scene: CrashingBalancer, kills: int, rng: Random) -> None:
    """Restart the load balancer and kill it at random times, mostly during a configuration update."""
    while scene.kills < kills:
        await scene.kill()
        await scene.assert_intact()
        swaps = scene.swaps()
        scene.start("--start-haproxy")
        if scene.kills % 2:  # otherwise a slow machine would kill every run during its start
            await _move_until_swapped(scene, swaps)
        life = rng.uniform(0.0, 1.6)
        end = trio.current_time() + life
        while trio.current_time() < end:
            scene.move()
            await trio.sleep(rng.uniform(0.02, 0.3))
    await scene.assert_recovered()


async def _move_until_swapped(scene: CrashingBalancer, previous_swaps: int) -> None:
    with trio.fail_after(60):
        while scene.swaps() == previous_swaps:
            scene.move()
            await trio.sleep(0.3)


class MasterProxy:
    """A proxy for HAProxy's master socket that kills the load balancer before or after a given command."""

    def __init__(self, site: HAProxySite, path: Path) -> None:
        self.path = path
        self.target: CrashingBalancer | None = None
        self.forward_first = False
        self._upstream = site.sockets.master

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        with trio.socket.socket(trio.socket.AF_UNIX) as listener:
            await listener.bind(str(self.path))
            listener.listen()
            task_status.started()
            async with trio.open_nursery() as nursery:
                while True:
                    connection, _ = await listener.accept()
                    nursery.start_soon(self._serve, trio.SocketStream(connection))

    async def _serve(self, client: trio.SocketStream) -> None:
        try:
            async with client:
                command = b"".join([chunk async for chunk in client])
                is_fatal = command == b"reload\n" and self.target is not None
                if is_fatal and not self.forward_first:
                    self._kill()
                    return
                async with await trio.open_unix_socket(str(self._upstream)) as server:
                    await server.send_all(command)
                    await server.send_eof()
                    if is_fatal:
                        self._kill()
                    async for chunk in server:
                        await client.send_all(chunk)
        except (OSError, trio.BrokenResourceError):
            pass  # the master is unavailable; the load balancer sees the same failure

    def _kill(self) -> None:
        assert self.target is not None
        assert self.target.process is not None
        self.target.process.kill()
        self.target = None
