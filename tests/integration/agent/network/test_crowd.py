"""An event that changes a third of the members costs the same for each member, whatever the cluster's size.

The cost is the number of executed lines, which does not depend on the machine. A loop inside a built-in
function counts as one line, so only `benchmarks.growth` shows such a loop. All news arrives at once,
because each decision of the load balancer reads all members.
"""

import logging
import sys
from base64 import b64encode
from collections import Counter
from contextlib import contextmanager

import pytest
import trio

from benchmarks.growth.crowd import EVENTS, Crowd
from gossip.agent.coalesce import PERIOD
from gossip.serf import roster
from gossip.serving import batches
from gossip.swim.detector import ProbeDue
from lb.embed import run_balancer
from lb.policy.health import Health
from lb.policy.plan import PlanConfig
from tests.integration.agent.harness import ipc, running, statuses
from tests.support.paths import ROOT

SMALL, LARGE = 45, 270
MAX_GROWTH, SLACK = 2, 25
"""A function's lines per member may grow by this factor, and then by this many lines."""
SOURCE = (str(ROOT / "gossip"), str(ROOT / "lb"))
STREAM_EVENTS = {"vanish": "member-failed", "leave": "member-leave"}


class ServerList:
    """A load balancer without health checks."""

    servers = ()

    async def apply(self, plan):
        self.servers = plan.servers

    async def drain(self, servers):
        """There are no requests to stop."""

    async def healths(self):
        return dict.fromkeys(self.servers, Health.UNCHECKED)


@contextmanager
def counting_lines():
    """Count the executed lines of each function of the product."""
    lines = Counter()

    def count(frame, _event, _argument):
        lines[frame.f_code.co_qualname] += 1
        return count

    before = sys.gettrace()
    sys.settrace(lambda frame, *_: count if frame.f_code.co_filename.startswith(SOURCE) else None)
    try:
        yield lines
    finally:
        sys.settrace(before)


async def play(agent, crowd, event, merged):
    """Let `event` happen, and return the lines that the agent executes until it has reported the event."""
    driver = agent.driver
    news = [] if event == "join" else crowd.play(event)
    datagrams = [driver.envelope.packet(parts, crc=False) for parts in news]
    state = crowd.state()
    with counting_lines() as lines:
        if event == "join":
            await driver.merge(state, initiated=True)
            merged.set()
        for datagram, sender in zip(datagrams, crowd.senders, strict=False):
            list(driver._receive(datagram, sender.address) or ())
        await trio.sleep(PERIOD)
    return lines


async def lines_of_each_event(size, folder):
    crowd, balancer, lines = Crowd(size), ServerList(), {}
    merged = trio.Event()

    async def balance(agent):
        await merged.wait()  # otherwise the scheduler would choose the number of decisions
        await run_balancer(agent, balancer, plan=PlanConfig(backends=("web",)))

    features = {
        "encrypt_key": b64encode(bytes(range(32))).decode(),
        "snapshot_path": str(folder / f"snapshot-{size}"),
        "event_handlers": ("member-reap=true",),  # its input is built for every event
        "tasks": [balance],
    }
    async with running("a", "127.0.0.1", **features) as agent, ipc(agent) as subscriber:
        agent.driver.node.swim.deadlines.cancel(ProbeDue())  # the members have no sockets
        await subscriber.ask("stream", 2, {"Type": ",".join(("member-join", *STREAM_EVENTS.values()))})
        for event in EVENTS:
            lines[event] = await play(agent, crowd, event, merged)
            assert statuses(agent) == {"a": "alive"} | {name: m.status for name, m in crowd.members.items()}
            _header, record = await subscriber.receive(), await subscriber.receive()
            assert record["Event"] == STREAM_EVENTS.get(event, "member-join")
            assert len(record["Members"]) == (size if event == "join" else size // 3)
        assert len(balancer.servers) >= size
    return lines


@pytest.mark.needs("netns")
async def test_no_event_is_quadratic_and_each_change_is_logged(
    network, autojump_clock, tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr(roster, "NOTABLE_DEPARTURES", 2)
    monkeypatch.setattr(batches, "BATCH_SIZE", 10)
    monkeypatch.setattr("lb.system.offload.MAX_INLINE_SERVERS", 10 * LARGE)  # threads are not counted
    small = await lines_of_each_event(SMALL, tmp_path)
    caplog.clear()
    large = await lines_of_each_event(LARGE, tmp_path)

    for event in EVENTS:
        limits = {name: (MAX_GROWTH * small[event][name] / SMALL + SLACK) * LARGE for name in large[event]}
        assert not [name for name, limit in limits.items() if large[event][name] > limit], event
        assert large[event].total() > LARGE
    lines = Counter(record.msg for record in caplog.records if record.levelno == logging.INFO)
    assert [lines[f"member {verb}"] for verb in ("failed", "leaving", "left")] == 3 * [LARGE // 3]
    joined = {record.member for record in caplog.records if record.msg == "member joined"}
    assert len(joined) == 1 + LARGE + LARGE // 3
