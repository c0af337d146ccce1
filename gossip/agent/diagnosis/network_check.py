"""Collects the evidence for `gossip.agent.diagnosis.network_faults` from a running agent."""

from collections.abc import Iterable, Iterator, Sequence

import trio

from gossip.agent.diagnosis.flapping import count_outages, flapping_members
from gossip.agent.diagnosis.member_history import MemberHistory
from gossip.agent.diagnosis.network_faults import (
    MAX_LISTED_ADDRESSES,
    Link,
    failed_join,
    key_mismatch,
    link_fault,
    name_conflict,
    silent_seed,
    unresolved_seed,
)
from gossip.agent.node.driver import Driver
from gossip.agent.node.interfaces import UNSPECIFIED, source_towards
from gossip.agent.node.join import failure_outcome
from gossip.agent.node.seed_checks import SILENT_AFTER, Outcome
from gossip.agent.node.symptoms import RECENT, Conflict
from gossip.agent.node.transport import connect
from gossip.drain.protocol import TAG
from gossip.ipc.doctor_bodies import DoctorFinding
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.seeds import SeedKind
from gossip.system.addresses import is_ipv6
from gossip.text.phrases import listed, shortened
from gossip.wire.address import Address

MIN_TCP_ONLY_PROBES = 3
"""How many probes must have been acked only over TCP, so that a lost datagram is not a fault."""
PROBE_TIMEOUT = 3.5
"""Seconds that ``gossip doctor`` waits for a seed's lookup, and for a connection. TCP tries three times."""
MAX_PROBES_PER_SEED = 16
MAX_JOIN_ERROR = 200
"""Characters of a join error that a finding shows. The seed may have chosen the text."""


class NetworkCheck:
    """Finds the network faults around one agent."""

    def __init__(self, driver: Driver, history: MemberHistory) -> None:
        self._driver = driver
        self._node = driver.node
        self._history = history

    def summary(self) -> list[DoctorFinding]:
        """Return one fault of each kind, without sending anything."""
        contacts, now = self._driver.outgoing.joins.history, self._driver.now()
        findings = self.link_faults()
        if now - self._driver.symptoms.since >= SILENT_AFTER:
            for seed in self._node.seeds.of_kind(SeedKind.CONFIGURED, SeedKind.DEFAULT):
                addresses = self._node.seeds.addresses(seed)
                findings += self._seed_faults(seed, addresses, contacts.silent(addresses, now))
        first: dict[str, DoctorFinding] = {}
        for finding in (*findings, *self.flapping(), *self._rejected_agents()):
            first.setdefault(finding.check, finding)
        return list(first.values())

    def note(self) -> str:
        """Return the status's note on the gossip, or "". A port scanner has no label either."""
        errors = self._driver.symptoms.label_errors
        if hosts := sorted(host for host, each in errors.items() if self._is_recent(each.at)):
            return f"{listed(hosts, MAX_LISTED_ADDRESSES)} cannot join until its --label is the cluster's"
        return "a member has a problem; for the remedy, run 'gossip doctor'" if self.summary() else ""

    def join_problem(self) -> str:
        """Return why this agent has no peer although it has a configured seed, or ""."""
        seeds = self._node.seeds
        for seed in seeds.of_kind(SeedKind.CONFIGURED):
            for fault in self._seed_faults(seed, seeds.addresses(seed), silent=()):
                return fault.seen
        return ""

    def name_conflicts(self) -> dict[str, Conflict]:
        """Return the conflicts that last. The second agent may have stopped, or have joined since."""
        return {
            name: conflict
            for name, conflict in self._driver.symptoms.conflicts.items()
            if self._is_recent(conflict.at) and conflict.theirs not in self._node.swim.table.name_at
        }

    def _rejected_agents(self) -> Iterator[DoctorFinding]:
        """Yield findings for the agents that cannot join because of their name or key."""
        symptoms = self._driver.symptoms
        for name, conflict in self.name_conflicts().items():
            yield name_conflict(name, conflict.mine, conflict.theirs)
        hosts = sorted(host for host, errors in symptoms.key_errors.items() if self._is_recent(errors.at))
        if hosts:
            yield key_mismatch(self._node.name, listed(hosts, MAX_LISTED_ADDRESSES))

    def link_faults(self) -> list[DoctorFinding]:
        """Return a finding for each member that is running, but does not ack UDP pings."""
        _me, *others = self._node.notable_members()
        findings = []
        members = [
            m for m in others if m.name in self._driver.symptoms.tcp_only or self._history.case(m.name)
        ]
        # Load balancers come first, because the summary keeps only the first finding of a kind.
        for member in sorted(members, key=lambda member: (TAG not in member.tags, member.name)):
            if member.status is MemberStatus.LEFT:
                continue
            link = self._tcp_only_link(member) or self._unreachable_link(member)
            if link is not None and (finding := link_fault(link)) is not None:
                findings.append(finding)
        return findings

    def flapping(self) -> list[DoctorFinding]:
        """Return a finding if members keep failing and returning."""
        outages = {}
        for member in self._node.notable_members():
            case = self._history.case(member.name)
            if case is not None and member.status is not MemberStatus.LEFT:
                outages[member.name] = count_outages(case.entries, self._driver.now())
        return flapping_members(self._node.name, outages, self._node.count_alive() - 1)

    async def probe_seeds(self, kind: SeedKind) -> list[DoctorFinding]:
        """Resolve the seeds of one `kind` now, and connect to their addresses that are not in the cluster."""
        findings: list[DoctorFinding] = []

        async def probe(seed: str) -> None:
            addresses: Sequence[Address] = ()
            with trio.move_on_after(PROBE_TIMEOUT):
                addresses = (await self._driver.outgoing.joins.look_up(seed)).addresses
            silent = await _find_silent(self._missing(addresses)[:MAX_PROBES_PER_SEED])
            findings.extend(self._seed_faults(seed, addresses, silent))

        async with trio.open_nursery() as nursery:
            for seed in self._node.seeds.of_kind(kind):
                nursery.start_soon(probe, seed)
        return sorted(findings, key=lambda finding: finding.seen)

    def _seed_faults(
        self, seed: str, addresses: Sequence[Address], silent: Sequence[Address]
    ) -> Iterator[DoctorFinding]:
        is_alone = self._node.count_alive() == 1
        if is_alone and not addresses:
            yield unresolved_seed(self._node.name, seed)
        elif silent and (missing := self._missing(silent)):
            yield silent_seed(self._node.name, seed, missing)
        elif is_alone:
            errors = map(self._driver.outgoing.joins.history.last_error, self._missing(addresses))
            if error := next(filter(None, errors), ""):
                yield failed_join(self._node.name, seed, shortened(error, MAX_JOIN_ERROR))

    def _missing(self, addresses: Iterable[Address]) -> list[Address]:
        """Return those of a seed's `addresses` at which the cluster should have a member, but has none."""
        known = set()
        for member in self._node.notable_members():
            is_still_in_dns = member.status is MemberStatus.LEFT and self._is_recent(member.changed_at)
            if is_still_in_dns or member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
                known.add(member.address)
        missing = [address for address in addresses if address not in known]
        if self._node.count_alive() == 1:
            return missing
        families = {is_ipv6(address.host) for address in known}
        return [address for address in missing if is_ipv6(address.host) in families]

    def _tcp_only_link(self, member: SerfMember) -> Link | None:
        symptoms = self._driver.symptoms
        probes = symptoms.tcp_only.get(member.name)
        if probes is None or probes.count < MIN_TCP_ONLY_PROBES or not self._is_recent(probes.at):
            return None
        if probes.rtts != member.rtts or member.status is MemberStatus.FAILED:
            return None
        source, seen_at = symptoms.unknown_sources.get(member.address.host, (None, 0.0))
        is_translated = self._is_recent(seen_at) and source not in self._node.swim.table.name_at
        return Link(
            observer=self._node.name,
            observer_address=self._driver.own_address.current,
            peer=member.name,
            peer_address=member.address,
            is_tcp_only=True,
            source=source if is_translated else None,
            other_local_host=self._other_local_host(member.address),
            was_observer_reached=bool(symptoms.datagrams or symptoms.streams),
        )

    def _unreachable_link(self, member: SerfMember) -> Link | None:
        """Return the link to a member that has never acked, but has shown life since a probe failed."""
        case = self._history.case(member.name)
        if case is None or member.rtts or member.address in self._driver.symptoms.datagrams:
            return None
        entries = [entry for entry in case.entries if entry.address == member.address]
        failures = [entry.at for entry in entries if entry.evidence and entry.evidence.probe]
        if not failures:
            return None
        returns = [entry.at for entry in entries if entry.kind in ("refuted", "returned")]
        source, seen_at = self._driver.symptoms.elsewhere.get(member.name, (None, 0.0))
        is_sending = seen_at > failures[0] and self._is_recent(seen_at)
        return Link(
            observer=self._node.name,
            observer_address=self._driver.own_address.current,
            peer=member.name,
            peer_address=member.address,
            returns=len(returns) if any(map(self._is_recent, returns)) else 0,
            source=source if is_sending else None,
        )

    def _other_local_host(self, to: Address) -> str | None:
        advertised = self._driver.own_address.current
        is_local = source_towards(advertised) == advertised.host  # otherwise it belongs to a NAT router
        if not is_local or self._driver.transport.address.host not in UNSPECIFIED:
            return None
        local = source_towards(to)
        return local if local not in ("", advertised.host) else None

    def _is_recent(self, at: float) -> bool:
        return self._driver.now() - at <= RECENT


async def _find_silent(addresses: Sequence[Address]) -> list[Address]:
    silent = []

    async def probe(to: Address) -> None:
        try:
            with trio.fail_after(PROBE_TIMEOUT):
                await (await connect(to)).aclose()
        except (OSError, trio.TooSlowError) as error:
            if failure_outcome(error) is Outcome.SILENT:
                silent.append(to)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(probe, address)
    return silent
