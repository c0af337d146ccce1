"""The agent's Prometheus metrics. Those that Serf and memberlist also have use the same names.

No label value comes from the network, so a peer cannot create new time series. Existing counters are read at
scrape time. Only the node's effects, such as member events, are counted here.
"""

import os
import resource
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from zlib import crc32

from gossip.agent.agent import Agent, Section
from gossip.agent.diagnosis.hold_history import hold_rows
from gossip.drain.holds import Phase
from gossip.ipc.departures import RECENT_DEPARTURE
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
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.serving.exposition import CONTENT_TYPE, Family, expose, single
from gossip.serving.http_message import Request, Response
from gossip.serving.log.handlers import dropped_lines
from gossip.system.kernel_files import read_file
from gossip.version import build

DELAY_WINDOW = 60.0
"""The event loop delay metric reports the maximum over this many seconds."""
IN_SERVICE = (MemberStatus.ALIVE, MemberStatus.LEAVING)
COUNTED = {
    "memberlist_msg_alive": (
        "Alive messages that added or changed a member.",
        (MemberJoined, MemberUpdated),
    ),
    "memberlist_msg_suspect": ("Suspicions, and their confirmations.", (MemberSuspected, SuspicionConfirmed)),
    "memberlist_msg_dead": ("Members that failed or left.", (MemberFailed, MemberLeft)),
    "serf_member_join": ("Members that joined or returned.", (MemberJoined,)),
    "serf_member_update": ("Changes of members' tags or addresses.", (MemberUpdated,)),
    "serf_member_failed": ("Members that failed.", (MemberFailed,)),
    "serf_member_left": ("Members that left.", (MemberLeft,)),
    "serf_events": ("User events received.", (UserEventReceived,)),
    "serf_queries": ("User queries received.", (QueryReceived,)),
    "gossip_member_reaped_total": (
        "Members removed from the member list.",
        (MemberReaped,),
    ),
}
"""For each counter: its help text, and the effect types that it counts."""


class Metrics:
    """Counts effects and responds to scrapes. It also reports the metrics of `sections`."""

    def __init__(self, agent: Agent, sections: Iterable[Section]) -> None:
        self._sections = sections
        self._agent = agent
        self._version = build()  # read at the start, because an upgrade replaces the files of a running agent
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

    def of_agent(self) -> list[Family]:
        """Return the metrics that every agent has."""
        return [*self._members(), *self._counted(), *self._traffic(), *self._process()]

    async def show(self, _request: Request) -> Response:
        """Respond to a scrape."""
        families = self.of_agent()
        for section in self._sections:
            families += await section.collect()
        return Response(expose(families).encode(), content_type=CONTENT_TYPE)

    def _counted(self) -> Iterator[Family]:
        for name, (text, kinds) in COUNTED.items():
            yield single(name, "counter", text, sum(self._seen[kind] for kind in kinds))
        text = "Suspicions that ended."
        yield Family("gossip_suspicions_total", "counter", text, self._suspicions, "outcome")
        text = "Duration of the suspicions that ended."
        yield Family("gossip_suspicion_seconds_total", "counter", text, self._suspected_for, "outcome")

    def _members(self) -> Iterator[Family]:
        node = self._agent.driver.node
        members, departed = node.notable_members(), count_departed(node, self._agent.driver.now())
        by_status = Counter(member.status for member in members)
        counts = {s.name.lower(): by_status[s] for s in MemberStatus if s is not MemberStatus.NONE}
        counts.update(left=departed["left"], failed=departed["failed"])
        yield Family("gossip_members", "gauge", "Members by status.", counts, "status")
        text = "Members that failed in the last ten minutes, and have not returned."
        yield single("gossip_members_recently_failed", "gauge", text, departed["recently_failed"])
        by_phase = Counter(hold.phase for hold in hold_rows(members))
        holds = {phase.value: by_phase[phase] for phase in Phase}
        yield Family("gossip_holds", "gauge", "Deploys and drains of all members.", holds, "phase")
        suspects = len(node.suspects())
        yield single("gossip_suspects", "gauge", "Members under suspicion.", suspects)
        text = "Checksum of the active members. Lasting differences between agents mean a partition."
        yield single("gossip_view_checksum", "gauge", text, checksum(members))
        states = {
            "alive": counts["alive"] + counts["leaving"] - suspects,
            "suspect": suspects,
            "dead": counts["failed"],
            "left": counts["left"],
        }
        text = "Members by memberlist's states."
        yield Family("memberlist_node_instances", "gauge", text, states, "node_state")
        text = "This agent's health, from 0 (healthy) to 7."
        yield single("memberlist_health_score", "gauge", text, node.local_health)
        stats = node.stats()
        for queue in ("Intent", "Event", "Query"):
            depth = int(stats[f"{queue.lower()}_queue"])
            yield single(f"serf_queue_{queue}", "gauge", "Queued broadcasts.", depth)
        flaps = int(node.counters()["member_flaps"])
        yield single("serf_member_flap", "counter", "Members that rejoined soon after failing.", flaps)

    def _traffic(self) -> Iterator[Family]:
        driver = self._agent.driver
        traffic, admission = driver.transport.traffic, driver.admission
        yield single("memberlist_udp_sent", "counter", "UDP bytes sent.", traffic.bytes_sent)
        text = "UDP bytes received."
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
        text = "Rejected or dropped packets, messages and streams."
        yield Family("gossip_refused_total", "counter", text, refused, "reason")
        since = driver.now() - DELAY_WINDOW
        late = max((delay.late for delay in driver.symptoms.delays if delay.at >= since), default=0.0)
        text = "Longest event loop delay in the last minute, or 0 if below 0.1s."
        yield single("gossip_event_loop_delay_seconds", "gauge", text, late)
        text = "Log lines dropped because their reader was slow."
        yield single("gossip_log_lines_dropped_total", "counter", text, dropped_lines())

    def _process(self) -> Iterator[Family]:
        yield Family("gossip_build_info", "gauge", "The running version.", {self._version: 1}, "version")
        is_rejected = self._agent.reloader is not None and bool(self._agent.reloader.rejection)
        text = "1 if the last settings reload was rejected."
        yield single("gossip_reload_rejected", "gauge", text, int(is_rejected))
        usage = resource.getrusage(resource.RUSAGE_SELF)
        text = "CPU time used."
        yield single("process_cpu_seconds_total", "counter", text, usage.ru_utime + usage.ru_stime)
        sizes = read_file("/proc/self/statm").split()
        pages = int(sizes[1]) if sizes else 0
        text = "Resident memory."
        yield single("process_resident_memory_bytes", "gauge", text, pages * os.sysconf("SC_PAGE_SIZE"))


def count_departed(node: SerfNode, now: float) -> dict[str, int]:
    """Return how many members have left, have failed, and have failed within `RECENT_DEPARTURE`."""
    members, failed = node.members(), MemberStatus.FAILED
    times = [member.changed_at for member in members if member.status is failed]
    recent = sum(now - at <= RECENT_DEPARTURE for at in times)
    left = len(members) - node.count_alive() - len(times)
    return {"left": left, "failed": len(times), "recently_failed": recent}


def checksum(members: Iterable[SerfMember]) -> int:
    """Return a checksum of the names of the alive and leaving members, for comparing agents' views."""
    names = (member.name for member in members if member.status in IN_SERVICE)
    return sum(crc32(name.encode("utf-8", "surrogateescape")) for name in names) % 2**32
