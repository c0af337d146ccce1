"""Runs agents inside the test process on real loopback sockets, and provides a raw IPC client."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

import msgpack
import trio

from gossip.agent.agent import Extension
from gossip.agent.config.settings import AgentConfig
from gossip.agent.service import Agent, run
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Dead
from tests.support import profile
from tests.support.waiting import TIMEOUT, eventually_async


@asynccontextmanager
async def running(name: str, host: str, **settings: object) -> AsyncIterator[Agent]:
    """Run an agent called `name` on `host` for as long as the context lasts.

    The agent declares no member failed unless `detects_failures` is true.
    """
    detects_failures = settings.pop("detects_failures", False)
    extension = settings.pop("extension", Extension())
    extension = extension._replace(
        observers=(*extension.observers, *settings.pop("observers", ())),
        tasks=(*extension.tasks, *settings.pop("tasks", ())),
    )
    defaults = {"node_name": name, "bind": f"{host}:0", "rpc_addr": f"{host}:0"}
    config = AgentConfig(**profile.SETTINGS | defaults | settings)
    async with trio.open_nursery() as nursery:
        agent = await nursery.start(partial(run, config, extension, handle_signals=False))
        if detects_failures:
            profile.detect_failures(agent)
        with trio.fail_after(TIMEOUT):
            await agent.ready.wait()
        try:
            yield agent
        finally:
            agent.stop()


def where(agent: Agent) -> Address:
    """Return the gossip address of `agent`."""
    return agent.driver.transport.address


def statuses(agent: Agent) -> dict[str, str]:
    """Return the status of every member that `agent` knows."""
    return {member.name: member.status.name.lower() for member in agent.driver.node.members()}


async def eventually(condition: Callable[[], bool], what: str) -> None:
    """Wait until `condition` holds."""
    await eventually_async(condition, what=what)


async def join(agent: Agent, *others: Agent) -> None:
    """Make `agent` join through each of `others`."""
    result = await agent.driver.join([str(where(other)) for other in others])
    assert result.contacted == len(others), result.errors


def declare_failed(agent: Agent, name: str) -> None:
    """Tell `agent`, as a peer would, that the stopped member `name` has failed."""
    member = agent.driver.node.member(name)
    dead = encode(Dead(member.alive.incarnation, name, "a peer"))
    agent.driver.apply(lambda node, now: node.receive_packet([dead], member.address, now))
    assert statuses(agent)[name] == "failed"


class IpcClient:
    """Sends raw requests and reads raw objects, so that tests see what is really on the wire."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self.unpacker = msgpack.Unpacker(raw=False, unicode_errors="surrogateescape")

    async def send(self, command: str, seq: int, *body: object) -> None:
        await self.stream.send_all(b"".join(map(msgpack.packb, ({"Command": command, "Seq": seq}, *body))))

    async def receive(self) -> object:
        """Return the next object; `EOFError` when the agent has closed."""
        with trio.fail_after(TIMEOUT):
            while True:
                try:
                    return self.unpacker.unpack()
                except msgpack.OutOfData:
                    chunk = await self.stream.receive_some(65536)
                    if not chunk:
                        raise EOFError("closed by the agent") from None
                    self.unpacker.feed(chunk)

    async def ask(self, command: str, seq: int, *body: object) -> str:
        """Send a request and return the error of its answer."""
        await self.send(command, seq, *body)
        header = await self.receive()
        assert header["Seq"] == seq
        return header["Error"]

    async def shake_hands(self) -> None:
        assert await self.ask("handshake", 1, {"Version": 1}) == ""

    async def is_closed(self) -> bool:
        try:
            await self.receive()
        except (EOFError, trio.BrokenResourceError):
            return True
        return False


@asynccontextmanager
async def ipc(agent: Agent, *, handshake: bool = True) -> AsyncIterator[IpcClient]:
    """Connect to the RPC of `agent`."""
    if agent.rpc_address.startswith("/"):
        stream = await trio.open_unix_socket(agent.rpc_address)
    else:
        host, _, port = agent.rpc_address.rpartition(":")
        stream = await trio.open_tcp_stream(host, int(port))
    async with stream:
        client = IpcClient(stream)
        if handshake:
            await client.shake_hands()
        yield client
