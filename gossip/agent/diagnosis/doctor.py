"""Runs the network checks of `gossip doctor`, and passes the results to `findings.diagnose`.

The agent sends each peer a small UDP ping, a UDP ping of the maximum gossip packet size, and a TCP ping. It
also sends the query ``_serf_ping``. Every Serf agent responds to these messages, and none of them reaches an
event handler.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from math import inf
from random import sample
from typing import NamedTuple

import trio

from gossip.agent.diagnosis.findings import Observations, PeerReport, diagnose, failed_deploys
from gossip.agent.diagnosis.hold_history import hold_rows
from gossip.agent.diagnosis.network_check import NetworkCheck
from gossip.agent.node.driver import Driver
from gossip.agent.node.envelope import PUBLIC_PEER
from gossip.agent.queries import QueryRouter
from gossip.errors import LocalProtocolError
from gossip.ipc.doctor_bodies import Diagnosis
from gossip.serf.effects import Effect, QueryAcked, QueryAnswered
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import QueryRequest
from gossip.serf.query_exchange import PING_QUERY
from gossip.serf.seeds import SeedKind
from gossip.serving.listening import listening
from gossip.swim.config import push_pull_delay
from gossip.swim.effects import PathsChecked
from gossip.swim.path_check import MAX_PATH_CHECKS
from gossip.system.wall_clock import duration
from gossip.wire.address import Address

MAX_PEERS = MAX_PATH_CHECKS
"""Maximum number of peers to check. In a larger cluster, the peers are a random sample."""
ROUNDS = 3
"""Maximum number of attempts per peer, so that one or two lost packets do not cause a finding."""
LATE_REPLY_WAIT = 4.0
"""Additional seconds that the last round waits, to tell a late reply from a lost packet."""
ROUND_GRACE_PERIOD = 1.0
"""Seconds that a round of checks may take in addition to the node's own timeout for them."""


class _Attempt(NamedTuple):
    """One path check of a peer, and the seconds that it took."""

    replies: PathsChecked
    seconds: float


def _reply_counts(attempts: Sequence[_Attempt]) -> tuple[int, int, int]:
    """Return the numbers of replies to small, full-size and TCP pings."""
    replies = [attempt.replies for attempt in attempts]
    return (
        sum(each.small for each in replies),
        sum(each.full for each in replies),
        sum(each.stream for each in replies),
    )


class Doctor:
    """Checks the network paths to the peers on request. Concurrent requests run one after the other."""

    def __init__(self, driver: Driver, queries: QueryRouter, network: NetworkCheck) -> None:
        self._network = network
        self._driver = driver
        self._queries = queries
        self._busy = trio.Lock()

    async def examine(self) -> Diagnosis:
        """Check the paths to the peers and return the findings.

        This takes a few seconds if a path is broken.
        """
        async with self._busy:
            node = self._driver.node
            alive = [
                member
                for member in node.members()
                if member.name != node.name and member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
            ]
            peers = alive if len(alive) <= MAX_PEERS else sample(alive, MAX_PEERS)
            acked: set[str] = set()
            began = self._driver.now()
            results: dict[str, list[_Attempt]] = {member.name: [] for member in peers}
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._ask_for_acks, {member.name for member in peers}, acked)
                nursery.start_soon(self._check_paths, results)
                seed_faults = await self._network.probe_seeds(SeedKind.CONFIGURED)
                default_seed_faults = await self._network.probe_seeds(SeedKind.DEFAULT)
            # The other peers disappeared before they could be checked.
            tried = [member for member in peers if results[member.name]]
            reports = [self._report(member, results[member.name], acked, began) for member in tried]
            holds = hold_rows(node.members())
            # The first agent of a cluster has no use for the default seed.
            notices = (*(() if alive else default_seed_faults), *self._network.flapping())
            findings = (
                *diagnose(self._observations(reports, len(alive))),
                *seed_faults,
                *(default_seed_faults if alive else ()),
                *failed_deploys(holds),
            )
            return Diagnosis(
                node.name, len(tried), len(alive), findings, holds, duration(time.time()), notices
            )

    async def _check_paths(self, results: dict[str, list[_Attempt]]) -> None:
        """Ping all peers for up to `ROUNDS` rounds, until each has replied to every kind of ping."""
        for number in range(1, ROUNDS + 1):
            wanted = {name for name, attempts in results.items() if 0 in _reply_counts(attempts)}
            if not wanted:
                return
            for attempt in await self._round(wanted, LATE_REPLY_WAIT if number == ROUNDS else 0.0):
                results[attempt.replies.node].append(attempt)

    async def _round(self, names: set[str], extra_wait: float) -> list[_Attempt]:
        found: list[_Attempt] = []
        began = self._driver.now()
        waiting = set(names)
        done = trio.Event()

        def listen(effects: Sequence[Effect], now: float) -> None:
            for effect in effects:
                if isinstance(effect, PathsChecked) and effect.node in waiting:
                    waiting.discard(effect.node)
                    found.append(_Attempt(effect, now - began))
            if not waiting:
                done.set()

        with listening(self._driver.observers, listen):
            for name in names:
                if not self._start_path_check(name, extra_wait):
                    waiting.discard(name)
            timeout = self._driver.node.config.swim.probe_interval + extra_wait
            with trio.move_on_after(timeout + ROUND_GRACE_PERIOD):
                if waiting:
                    await done.wait()
        return found

    def _start_path_check(self, name: str, extra_wait: float) -> bool:
        return self._driver.apply(lambda node, now: node.check_paths(name, now, extra_wait))

    async def _ask_for_acks(self, names: set[str], acked: set[str]) -> None:
        """Send a query and add each member that acks it to `acked`.

        Return when all members in `names` have acked, or when the query times out.
        """

        def take(reply: QueryAcked | QueryAnswered) -> bool:
            if isinstance(reply, QueryAcked):
                acked.add(reply.origin)
            return names <= acked  # without `names`, this agent's own ack ends the wait

        with suppress(LocalProtocolError):  # too many queries are running; continue without the acks
            await self._queries.ask_until(QueryRequest(name=PING_QUERY, wants_acks=True), take)

    def _report(
        self, member: SerfMember, attempts: Sequence[_Attempt], acked: set[str], began: float
    ) -> PeerReport:
        symptoms, now = self._driver.symptoms, self._driver.now()
        heard = symptoms.datagrams.get(member.address)
        elsewhere = symptoms.elsewhere.get(member.name)
        small, full, stream = _reply_counts(attempts)
        last = attempts[-1]
        is_complete = 0 not in _reply_counts([last])
        return PeerReport(
            name=member.name,
            address=member.address,
            tries=len(attempts),
            small=small,
            full=full,
            stream=stream,
            query_acked=member.name in acked,
            heard=None if heard is None else now - heard,
            elsewhere=elsewhere[0] if elsewhere else None,
            refusal=self._refusal(member.address),
            reply_time=last.seconds if is_complete else None,
            accepts_connections=symptoms.accepted.get(member.name, -inf) >= began,
        )

    def _refusal(self, to: Address) -> str:
        """Return why this agent sends nothing to `to`, or "" if it does."""
        return self._driver.destinations.refusal(to) if self._driver.envelope.admits(to.host) else PUBLIC_PEER

    def _observations(self, reports: Sequence[PeerReport], alive: int) -> Observations:
        driver, symptoms, now = self._driver, self._driver.symptoms, self._driver.now()
        symptoms.prune(now)
        config = driver.node.config.swim
        return Observations(
            name=driver.node.name,
            address=driver.node.members()[0].address,
            now=now,
            running=now - symptoms.since,
            peers=reports,
            alive_peers=alive,
            streams_from=dict(symptoms.streams),
            push_pull_interval=push_pull_delay(config.push_pull_interval, alive + 1),
            probe_interval=config.probe_interval,
            probe_timeout=config.probe_timeout,
            packet_bytes=config.packet_budget,
            complaints=symptoms.complaints,
            key_errors=symptoms.key_errors,
            public_peers=symptoms.public_peers,
            conflicts=self._network.name_conflicts(),
            delays=symptoms.delays,
            is_encrypted=driver.is_encrypted,
            network_faults=self._network.link_faults(),
        )
