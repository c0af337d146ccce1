"""Collects signs of possible faults while the agent runs, for `gossip doctor` to analyze.

Every collection has a size limit. When a collection is full, its oldest entry is dropped, so a flood of one
kind of symptom does not displace the other kinds.
"""

import logging
from collections import deque
from collections.abc import Sequence
from typing import TypeVar

from msgspec import Struct

from gossip.serf.effects import Effect, MemberFailed, MemberSuspected
from gossip.serf.members import SerfMember
from gossip.serving.log.rate_limit import LogRateLimiter
from gossip.swim.effects import MessageRejected, NameConflict, PingFromElsewhere
from gossip.wire.address import Address

MAX_SYMPTOMS = 256
"""Maximum number of peers or member names tracked for each kind of symptom."""
MAX_DATAGRAM_SOURCES = 32_768
"""Maximum number of addresses whose last datagram time is tracked: twice the maximum cluster size."""
MAX_DELAYS = 64
"""Maximum number of late event loop wake-ups to remember."""
NOTEWORTHY_DELAY = 0.1
"""A wake-up is recorded if it is at least this many seconds late."""
WINDOW = 600.0
"""Seconds after which a symptom expires."""
RECENT = 60.0
"""Seconds for which a symptom shows that a fault persists."""


T = TypeVar("T")

log = logging.getLogger("gossip.agent")


class PeerErrors(Struct):
    """The protocol errors of one peer: their count, and the reason and time of the latest one."""

    reason: str
    count: int
    at: float


class Conflict(Struct):
    """A name conflict: another agent, at `theirs`, uses the name of the member known at `mine`."""

    mine: Address
    theirs: Address
    count: int
    at: float


class TcpOnlyProbes(Struct, frozen=True):
    """Consecutive probes that a member has acked only over TCP, and the time of the latest one."""

    count: int
    at: float
    rtts: tuple[float, ...]
    """The member's round-trip times. They change with every ack over UDP."""


class Delay(Struct, frozen=True, gc=False):
    """The event loop woke up `late` seconds after it should have."""

    late: float
    at: float


class Symptoms:
    """The symptoms of the last ten minutes, and the time at which each peer was last heard from."""

    def __init__(self, now: float) -> None:
        self.since = now
        self.datagrams: dict[Address, float] = {}  # time of the last datagram, by member address
        self.streams: dict[str, float] = {}  # when each host last opened a stream to this agent
        self.accepted: dict[str, float] = {}  # when each member's host last accepted a TCP ping's connection
        self.complaints: dict[str, PeerErrors] = {}  # by host
        self.key_errors: dict[str, PeerErrors] = {}  # by host
        self.label_errors: dict[str, PeerErrors] = {}  # by host
        self.public_peers: dict[str, float] = {}  # when each host was last ignored for its public address
        self.conflicts: dict[str, Conflict] = {}  # by name
        # By member name: the unexpected source address of its pings, and when it was seen.
        self.elsewhere: dict[str, tuple[Address, float]] = {}
        self.tcp_only: dict[str, TcpOnlyProbes] = {}  # by member name
        # By host: the source of a valid datagram that came from no member's address, and when it was seen.
        self.unknown_sources: dict[str, tuple[Address, float]] = {}
        self.delays: deque[Delay] = deque(maxlen=MAX_DELAYS)

    def datagram(self, source: Address, now: float) -> None:
        """Record that a valid datagram arrived from a member's address."""
        self.datagrams[source] = now
        if len(self.datagrams) > MAX_DATAGRAM_SOURCES:
            del self.datagrams[next(iter(self.datagrams))]

    def unknown_source(self, source: Address, now: float) -> None:
        """Record that a valid datagram arrived from an address that no member advertises."""
        self.unknown_sources[source.host] = source, now
        _drop_oldest(self.unknown_sources)

    def tcp_only_probe(self, member: SerfMember, now: float) -> None:
        """Record that `member` has acked a probe over TCP, but not over UDP."""
        known = self.tcp_only.get(member.name)
        earlier = known.count if known and known.rtts == member.rtts and now - known.at <= RECENT else 0
        _put_last(self.tcp_only, member.name, TcpOnlyProbes(earlier + 1, now, member.rtts))

    def complaint(self, peer: str, reason: str, now: float) -> None:
        """Record a protocol error by `peer` (host:port)."""
        _count_error(self.complaints, peer, reason, now)

    def key_error(self, peer: str, reason: str, now: float) -> None:
        """Record that `peer` (host:port) is an agent whose encryption does not match this agent's."""
        _count_error(self.key_errors, peer, reason, now)

    def label_error(self, peer: str, reason: str, now: float) -> None:
        """Record that a stream from `peer` (host:port) lacks this agent's label, or has another label."""
        _count_error(self.label_errors, peer, reason, now)

    def public_peer(self, host: str, now: float) -> None:
        """Record that `host` was ignored, because its address is public and this agent has no key."""
        _put_last(self.public_peers, host, now)

    def stream(self, peer: str, now: float) -> None:
        """Record that `peer` (host:port) opened a stream to this agent."""
        host = peer.rpartition(":")[0]
        _put_last(self.streams, host, now)

    def connection_accepted(self, name: str, now: float) -> None:
        """Record that the host of the member `name` accepted the connection for a TCP ping."""
        _put_last(self.accepted, name, now)

    def woke(self, late: float, now: float) -> None:
        """Record that the event loop woke up `late` seconds after its deadline, if that is significant."""
        if late >= NOTEWORTHY_DELAY:
            self.delays.append(Delay(late, now))

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Record the symptoms found in a batch of the node's effects."""
        for effect in effects:
            if isinstance(effect, NameConflict):
                known = self.conflicts.get(effect.name)
                count = known.count + 1 if known else 1
                _put_last(self.conflicts, effect.name, Conflict(effect.mine, effect.theirs, count, now))
            elif isinstance(effect, PingFromElsewhere):
                _put_last(self.elsewhere, effect.node, (effect.source, now))
            elif isinstance(effect, MessageRejected) and ":" in effect.source:
                self.complaint(effect.source, effect.reason, now)

    def prune(self, now: float) -> None:
        """Drop the symptoms that are older than `WINDOW`."""
        start = now - WINDOW
        self.complaints = {host: each for host, each in self.complaints.items() if each.at >= start}
        self.key_errors = {host: each for host, each in self.key_errors.items() if each.at >= start}
        self.public_peers = {host: at for host, at in self.public_peers.items() if at >= start}
        self.conflicts = {name: each for name, each in self.conflicts.items() if each.at >= start}
        self.elsewhere = {name: each for name, each in self.elsewhere.items() if each[1] >= start}
        while self.delays and self.delays[0].at < start:
            self.delays.popleft()


def _count_error(errors: dict[str, PeerErrors], peer: str, reason: str, now: float) -> None:
    host = peer.rpartition(":")[0]
    known = errors.get(host)
    _put_last(errors, host, PeerErrors(reason, known.count + 1 if known else 1, now))


def _put_last(kept: dict[str, T], key: str, value: T) -> None:
    kept.pop(key, None)
    kept[key] = value
    _drop_oldest(kept)


def _drop_oldest(kept: dict[str, T]) -> None:
    """Drop the oldest entry if `kept` has more than `MAX_SYMPTOMS` entries."""
    if len(kept) > MAX_SYMPTOMS:
        del kept[next(iter(kept))]


class AnnouncedAddresses:
    """Warns when a suspected or failed member has sent pings from an address that it does not advertise.

    An agent behind NAT, for example in a container on another host, advertises the container's private
    address by default. It can still join, because its packets arrive from the host's address. But no other
    member can then reach the agent, or the server that runs alongside it.
    """

    def __init__(self, symptoms: Symptoms) -> None:
        self._symptoms = symptoms
        self._complaints = LogRateLimiter()

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Check the suspicions and failures in a batch of the node's effects."""
        for effect in effects:
            if not self._symptoms.elsewhere or not isinstance(effect, MemberSuspected | MemberFailed):
                continue
            member = effect.member
            source, _ = self._symptoms.elsewhere.get(member.name, (None, 0.0))
            if source is None or (held := self._complaints.admit(member.name, now)) is None:
                continue
            log.warning(
                "member does not answer at the address that it announces",
                extra={
                    "member": member.name,
                    "addr": member.address,
                    "source": source.host,
                    "remedy": f"start its agent with --advertise {source.host}, and publish its ports there",
                    "withheld": held,
                },
            )
