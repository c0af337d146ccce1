"""The agent's metrics: those that users of Serf and memberlist graph, under their names, and ours.

No label has a value from the network: a stranger cannot make series. What the agent counts anyway is read
when somebody asks; only what happens to members is counted here.
"""

from __future__ import annotations

import os
import resource
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING
from zlib import crc32

from gossip.agent.http.exposition import CONTENT_TYPE, Family, expose, single
from gossip.agent.http.message import Request, Response
from gossip.agent.log.handlers import dropped_lines
from gossip.serf.effects import (
    Effect,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    QueryReceived,
    SuspicionConfirmed,
    SuspicionRefuted,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus
from gossip.version import build

if TYPE_CHECKING:
    from gossip.agent.agent import Agent
    from gossip.serf.members import SerfMember

DELAY_WINDOW = 60.0
"""Seconds for which the longest delay of the event loop is told."""
IN_SERVICE = (MemberStatus.ALIVE, MemberStatus.LEAVING)
COUNTED = {
    "memberlist_msg_alive": (
        "Announcements of members that changed something.",
        (MemberJoined, MemberUpdated),
    ),
    "memberlist_msg_suspect": ("Suspicions, and their confirmations.", (MemberSuspected, SuspicionConfirmed)),
    "memberlist_msg_dead": ("Members declared dead, or gone by themselves.", (MemberFailed, MemberLeft)),
    "serf_member_join": ("Members that joined or came back.", (MemberJoined,)),
    "serf_member_update": ("Members that announced new tags or a new address.", (MemberUpdated,)),
    "serf_member_failed": ("Members that failed.", (MemberFailed,)),
    "serf_member_left": ("Members that left.", (MemberLeft,)),
    "serf_events": ("User events received.", (UserEventReceived,)),
    "serf_queries": ("Queries received for scripts and programs.", (QueryReceived,)),
    "gossip_member_reaped_total": ("Members that were forgotten.", (MemberReaped,)),
}
"""The counters of effects: what each means, and the effects that it counts."""


class Metrics:
    """Counts what happens, and answers scrapes; `collectors` add metrics of other parts."""

    def __init__(self, agent: Agent) -> None:
        self.collectors: list[Callable[[], Awaitable[Iterable[Family]]]] = []
        self._agent = agent
        self._seen: Counter[type] = Counter()
        self._suspicions = {"failed": 0, "refuted": 0}
        self._suspected_for = {"failed": 0.0, "refuted": 0.0}

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Process a batch of the node's effects."""
        for effect in effects:
            self._seen[type(effect)] += 1
            if isinstance(effect, MemberFailed | SuspicionRefuted) and effect.evidence.suspected_at:
                outcome = "failed" if isinstance(effect, MemberFailed) else "refuted"
                self._suspicions[outcome] += 1
                self._suspected_for[outcome] += now - effect.evidence.suspected_at

    async def show(self, _request: Request) -> Response:
        """Answer a scrape."""
        families = [*self._counted(), *self._members(), *self._traffic(), *self._process()]
        for collect in self.collectors:
            families += await collect()
        return Response(expose(families).encode(), content_type=CONTENT_TYPE)

    def _counted(self) -> Iterator[Family]:
        for name, (text, kinds) in COUNTED.items():
            yield single(name, "counter", text, sum(self._seen[kind] for kind in kinds))
        text = "Suspicions that ended, by outcome."
        yield Family("gossip_suspicions_total", "counter", text, self._suspicions, "outcome")
        text = "Seconds from suspicions to their ends, by outcome."
        yield Family("gossip_suspicion_seconds_total", "counter", text, self._suspected_for, "outcome")

    def _members(self) -> Iterator[Family]:
        node = self._agent.driver.node
        members = node.members()
        by_status = Counter(member.status for member in members)
        counts = {s.name.lower(): by_status[s] for s in MemberStatus if s is not MemberStatus.NONE}
        yield Family("gossip_members", "gauge", "Members by status.", counts, "status")
        suspects = len(node.suspects())
        yield single("gossip_suspects", "gauge", "Members under suspicion.", suspects)
        text = "Checksum of the members in service: agents that see the same have the same."
        yield single("gossip_view_checksum", "gauge", text, checksum(members))
        states = {
            "alive": counts["alive"] + counts["leaving"] - suspects,
            "suspect": suspects,
            "dead": counts["failed"],
            "left": counts["left"],
        }
        text = "Members by memberlist's states."
        yield Family("memberlist_node_instances", "gauge", text, states, "node_state")
        text = "How much this agent doubts itself, 0 (healthy) to 7."
        yield single("memberlist_health_score", "gauge", text, node.local_health)
        stats = node.stats()
        for queue in ("Intent", "Event", "Query"):
            depth = int(stats[f"{queue.lower()}_queue"])
            yield single(f"serf_queue_{queue}", "gauge", "Broadcasts that are still being sent.", depth)
        flaps = int(node.counters()["member_flaps"])
        yield single("serf_member_flap", "counter", "Failed members that came back soon.", flaps)

    def _traffic(self) -> Iterator[Family]:
        driver = self._agent.driver
        traffic, admission = driver.transport.traffic, driver.admission
        yield single("memberlist_udp_sent", "counter", "Bytes of datagrams sent.", traffic.bytes_sent)
        text = "Bytes of datagrams received."
        yield single("memberlist_udp_received", "counter", text, traffic.bytes_received)
        refused = {
            "broken datagram": driver.rejected_packets,
            "broken message": driver.node.rejected,
            "replay": driver.envelope.refusals.replayed,
            "wrong label": driver.envelope.refusals.wrong_label,
            "datagram over the share": admission.dropped,
            "ping over the limit": admission.requests_dropped,
            "answer to a stranger": admission.answers_dropped,
            "stream over the limit": driver.streams.places.refused + driver.streams.places.evicted,
            "impossible destination": driver.misdirected,
        }
        text = "What was refused or dropped, by reason."
        yield Family("gossip_refused_total", "counter", text, refused, "reason")
        since = driver.now() - DELAY_WINDOW
        late = max((delay.late for delay in driver.symptoms.delays if delay.at >= since), default=0.0)
        text = "Longest delay of the event loop in the last minute; 0 below a tenth of a second."
        yield single("gossip_event_loop_delay_seconds", "gauge", text, late)
        text = "Log lines that nobody read in time."
        yield single("gossip_log_lines_dropped_total", "counter", text, dropped_lines())

    def _process(self) -> Iterator[Family]:
        yield Family("gossip_build_info", "gauge", "The running version.", {build(): 1}, "version")
        usage = resource.getrusage(resource.RUSAGE_SELF)
        text = "Processor time used."
        yield single("process_cpu_seconds_total", "counter", text, usage.ru_utime + usage.ru_stime)
        pages = (
            int(Path("/proc/self/statm").read_text().split()[1]) if Path("/proc/self/statm").exists() else 0
        )
        text = "Resident memory."
        yield single("process_resident_memory_bytes", "gauge", text, pages * os.sysconf("SC_PAGE_SIZE"))


def checksum(members: Iterable[SerfMember]) -> int:
    """Return a number that two agents share if, and almost only if, they see the same members in service."""
    names = (member.name for member in members if member.status in IN_SERVICE)
    return sum(crc32(name.encode("utf-8", "surrogateescape")) for name in names) % 2**32
