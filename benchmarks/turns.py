"""Measures how long one input blocks an agent's event loop: ``python -m benchmarks.turns``.

The agent runs in this process, and a Trio instrument records the CPU time of each task step. The column
*late* is the longest delay of a task that wakes every millisecond. Unlike the step time, it includes delays
that are caused by threads and other programs.
"""

import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

import trio
from msgspec.structs import astuple

from benchmarks.attacks.attackers import rows
from benchmarks.attacks.datagrams import compound, hostile
from gossip import AgentConfig, open_agent
from gossip.agent.agent import Agent
from gossip.serf.chunked_merge import ROWS
from gossip.wire.address import pack_address
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, IndirectPing, Ping, PushPull, UserMessage
from gossip.wire.query_codec import TagFilter, encode_filter
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import JoinIntent, PastEvent, PastEvents, Query, SerfPushPull, UserEvent

HOST, PEER = "127.77.3.1", "127.77.3.2"
MEMBERS, TIMES, EVENTS_A_TIME = 16_383, 511, 64
DATAGRAM_BYTES = 1400
ROUNDS = 20
TICK = 0.001
SETTLING = 0.3


class Steps(trio.abc.Instrument):
    """Records the longest step of any task, and the longest delay of the `tick` task."""

    def __init__(self) -> None:
        self.longest = self.late = 0.0
        self._began = time.thread_time()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        """Start timing the step."""
        self._began = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        """Stop timing the step, and record it if it is the longest so far."""
        self.longest = max(self.longest, time.thread_time() - self._began)

    async def tick(self) -> None:
        """Wake up every `TICK` seconds, and record how late each wake-up is."""
        while True:
            due = time.perf_counter() + TICK
            await trio.sleep(TICK)
            self.late = max(self.late, time.perf_counter() - due)


def filled(most: int, make: Callable[[int], bytes]) -> bytes:
    """Return a datagram filled with as many messages from `make` as fit, up to `most`."""
    parts: list[bytes] = []
    while len(parts) < most and len(compound([*parts, make(len(parts))])) <= DATAGRAM_BYTES:
        parts.append(make(len(parts)))
    return compound(parts)


def role_query(number: int, pattern: str) -> bytes:
    """Return a query for members whose role matches `pattern`."""
    filters = (encode_filter(TagFilter("role", pattern)),)
    query = Query(9, number, pack_address(PEER), 7946, "peer", filters, 0, 0, 10**9, "uptime", b"")
    return encode(UserMessage(encode_serf(query)))


def datagrams() -> dict[str, bytes]:
    """Return the datagrams to measure, keyed by name."""
    addr = pack_address(PEER)
    expensive = {
        f"{name}, compressed": data for name, data in hostile().items() if len(data) <= DATAGRAM_BYTES
    }
    serf: Callable[[object], bytes] = lambda message: encode(UserMessage(encode_serf(message)))  # type: ignore[arg-type]  # noqa: E731
    return {
        "pings": filled(255, lambda n: encode(Ping(n, "", addr, 7946))),
        "indirect pings": filled(255, lambda n: encode(IndirectPing(n, addr, 7946, "", False))),
        "announcements": filled(255, lambda n: encode(Alive(1, f"x{n}", addr, 9, b"", PROTOCOL_VERSIONS))),
        "join intents": filled(255, lambda n: serf(JoinIntent(n, f"g{n}"))),
        "events": filled(255, lambda n: serf(UserEvent(n, f"e{n}"))),
        "the first query with a pattern": role_query(1, "^we.*$"),
        "queries with patterns": filled(255, lambda n: role_query(n + 2, f"^(a|b){{{n}}}w.*$")),
        "a query with a large pattern": role_query(999, "(" + "[a-z]{99}" * 10 + "){9}w"),
        **expensive,
    }


@contextmanager
def measured(steps: Steps, name: str) -> Iterator[None]:
    """Print a table row with the longest step and delay during the `with` block."""
    steps.longest = steps.late = 0.0
    yield
    print(f"| {name} | {steps.longest * 1e3:.1f} | {steps.late * 1e3:.1f} |", flush=True)


def exchange(to: tuple[str, int], state: bytes) -> int:
    """Send a push/pull with a blocking socket, and return the size of the reply in bytes."""
    with socket.socket() as connection:
        connection.bind((PEER, 0))
        connection.connect(to)
        connection.sendall(state)
        return sum(map(len, iter(partial(connection.recv, 1 << 20), b"")))


def states() -> dict[str, bytes]:
    """Return two push/pulls by name: a very large one, and a small one that requests the full state."""
    times = {row.name: 1 for row in rows(MEMBERS)}
    past = tuple(
        PastEvents(at, tuple(PastEvent(f"e{n}", b"") for n in range(EVENTS_A_TIME)))
        for at in range(1, TIMES + 1)
    )
    serf = encode_serf(SerfPushPull(5, times, (), TIMES + 1, past, 5))
    large = encode_push_pull(PushPull(False, rows(MEMBERS), serf))
    small = encode_push_pull(PushPull(False, rows(ROWS)[:1], b""))
    return {
        f"a state of {MEMBERS:,} members and {TIMES * EVENTS_A_TIME:,} events": large,
        "a request for all of it": small,
    }


async def measure(
    agent: Agent, steps: Steps, packets: Mapping[str, bytes], states: Mapping[str, bytes]
) -> None:
    """Print a row for each kind of input."""
    to = astuple(agent.driver.transport.address)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.bind((PEER, 0))
        for name, datagram in packets.items():
            with measured(steps, f"{name}, {len(datagram):,} bytes"):
                for _ in range(1 if "first" in name else ROUNDS):
                    sender.sendto(datagram, to)
                    await trio.sleep(SETTLING / ROUNDS)
    for name, state in states.items():
        with measured(steps, name):
            await trio.to_thread.run_sync(exchange, to, state)
            await trio.sleep(SETTLING)


async def main() -> None:
    """Print the table."""
    steps, packets, ready = Steps(), datagrams(), states()
    print("| input | longest step, ms | late, ms |\n|---|--:|--:|")
    config = AgentConfig(node_name="me", bind=f"{HOST}:0", rpc_addr="", tags={"role": "web"})
    async with open_agent(config) as agent, trio.open_nursery() as nursery:
        trio.lowlevel.add_instrument(steps)
        nursery.start_soon(steps.tick)
        await trio.lowlevel.checkpoint()  # the current step began before the instrument was added
        await measure(agent, steps, packets, ready)
        nursery.cancel_scope.cancel()
        agent.stop()


if __name__ == "__main__":
    sys.exit(trio.run(main))
