"""Turns the observations of `gossip doctor` into findings, with one finding per fault.

This module does no I/O. `gossip.agent.diagnosis.doctor` collects the observations. A finding names the peer,
the direction in which packets are lost, the evidence, and what the operator should do.
"""

from collections.abc import Collection, Iterator, Sequence
from ipaddress import ip_address

from msgspec import Struct

from gossip.agent.diagnosis.network_faults import (
    ERROR,
    MAX_LISTED_ADDRESSES,
    UDP,
    WARNING,
    explain_command,
    key_mismatch,
    name_conflict,
    nat_remedy,
)
from gossip.agent.node.envelope import KEY_REMEDY
from gossip.agent.node.symptoms import WINDOW, Conflict, Delay, PeerErrors
from gossip.drain.holds import Phase
from gossip.ipc.doctor_bodies import DoctorFinding
from gossip.ipc.overview_bodies import HoldOverview
from gossip.text.phrases import listed
from gossip.wire.address import Address

MISSED_PUSH_PULLS = 10
"""Number of expected push/pulls from a peer that must be missing before inbound TCP counts as blocked.

Each peer picks its push/pull partner at random. The chance that a healthy peer skips this agent ten times in
a row is 1 in 22,000.
"""


MIN_SILENCE = 5.0
"""Minimum number of seconds without a datagram that indicates blocked UDP, even in a small cluster."""


class PeerReport(Struct, frozen=True):
    """The results of checking one peer.

    `small`, `full` and `stream` count the replies to small UDP pings, full-size UDP pings and TCP pings, out
    of `tries` attempts each.
    """

    name: str
    address: Address
    tries: int
    small: int
    full: int
    stream: int
    query_acked: bool
    """Whether the peer acked a query over UDP. The query may have reached it through other members."""
    heard: float | None
    """Seconds since the last datagram from the peer's address, or None if none has arrived."""
    elsewhere: Address | None = None
    """The source address of the peer's pings, if it differs from the advertised address."""
    refusal: str = ""
    """The reason why this agent does not send packets to the peer's address, or "" if it does."""
    reply_time: float | None = None
    """Seconds until the last attempt had all three replies, or None if a reply is missing."""
    accepts_connections: bool = False
    """Whether the peer's host accepted a TCP connection. The kernel does that even for a hung process."""


class Observations(Struct, frozen=True):
    """The input of `diagnose`. All times are in seconds."""

    name: str
    address: Address
    now: float
    running: float
    """How long the agent has been collecting observations."""
    peers: Sequence[PeerReport]
    alive_peers: int
    streams_from: dict[str, float]
    """The time at which each host last opened a TCP connection to this agent."""
    push_pull_interval: float
    probe_interval: float
    probe_timeout: float
    packet_bytes: int
    """The size of the full-size UDP pings."""
    complaints: dict[str, PeerErrors]
    conflicts: dict[str, Conflict]
    delays: Sequence[Delay]
    is_encrypted: bool
    network_faults: Sequence[DoctorFinding] = ()
    """The findings of `gossip.agent.diagnosis.network_faults`."""
    key_errors: dict[str, PeerErrors] = {}
    public_peers: Collection[str] = ()
    """The hosts that were ignored, because their addresses are public and this agent has no key."""


def diagnose(seen: Observations) -> list[DoctorFinding]:
    """Return all findings, errors first."""
    causes = [fault for fault in seen.network_faults if fault.check != UDP]  # `_udp` adds the direction
    explained = {cause.peer for cause in causes}
    findings = [
        *causes,
        *_own_address(seen),
        *(finding for peer in seen.peers if peer.name not in explained for finding in _paths(seen, peer)),
        *_inbound_streams(seen),
        *_keys(seen),
        *_public_peers(seen),
        *_names(seen),
        *_delays(seen),
    ]
    return sorted(findings, key=lambda finding: finding.severity != ERROR)


def failed_deploys(holds: Sequence[HoldOverview]) -> Iterator[DoctorFinding]:
    """Yield a warning for each failed hold. The other holds are work in progress, not faults."""
    for hold in holds:
        if hold.phase == Phase.FAILED:
            seen = (
                f"the {hold.kind} of {hold.services} failed or its process died, so its servers stay drained"
            )
            remedy = hold.remedy
            if hold.is_gone:
                remedy = f"if the host is gone for good, run '{hold.end_command}'"
            yield DoctorFinding(WARNING, "hold", hold.member, "", seen, remedy)


# --- network paths -----------------------------------------------------------------------------------------


def _paths(seen: Observations, peer: PeerReport) -> Iterator[DoctorFinding]:
    if peer.refusal:
        yield _address_of_peer(peer, f"it advertises {peer.address}: {peer.refusal}")
        return
    if peer.reply_time is not None and peer.reply_time > seen.probe_interval:
        evidence = f"it replies over UDP and TCP, but only after {peer.reply_time:.1f} s"
        yield _slow(peer, f"{evidence}; probes wait {seen.probe_interval:g} s")
        return
    if peer.small:
        if not peer.full:
            yield _mtu(seen, peer)
        if not peer.stream:
            yield _no_reply_on_connection(peer) if peer.accepts_connections else _tcp_out(seen, peer)
        return
    if peer.elsewhere is not None:
        yield _address_of_peer(
            peer,
            f"it advertises {peer.address}, which does not answer pings, but its own pings come from "
            f"{peer.elsewhere.host}",
        )
    elif peer.stream:
        yield _udp(seen, peer)
    elif peer.accepts_connections:
        yield _no_reply_on_connection(peer)
    else:
        yield DoctorFinding(
            ERROR,
            "unreachable",
            peer.name,
            f"{seen.name} <-> {peer.name}",
            f"{peer.address} answers neither UDP (0 of {peer.tries} pings) nor TCP (0 of {peer.tries}), "
            f"but it is in the member list; {_last_heard(peer)}",
            f"if it is down, it will soon be marked as failed ({explain_command(peer.name)}); "
            f"otherwise check routes, firewalls and --advertise of {peer.name}",
        )


def _slow(peer: PeerReport, evidence: str) -> DoctorFinding:
    remedy = (
        f"give the agent on {peer.name} CPU time and memory, or resume it if it is suspended; "
        "if the network is slow, use --profile wan on all members"
    )
    return DoctorFinding(WARNING, "slow", peer.name, "", evidence, remedy)


def _no_reply_on_connection(peer: PeerReport) -> DoctorFinding:
    return _slow(
        peer,
        f"{peer.address} accepts TCP connections, but answered 0 of {peer.tries} pings over TCP in time; "
        f"UDP: {peer.small} of {peer.tries}",
    )


def _udp(seen: Observations, peer: PeerReport) -> DoctorFinding:
    """Return the finding for a peer that replies over TCP but not UDP, with the blocked direction."""
    evidence = (
        f"UDP: 0 of {peer.tries} pings answered; TCP: {peer.stream} of {peer.tries}; {_last_heard(peer)}"
    )
    if peer.query_acked:
        evidence += "; it acknowledged a query over UDP"
    is_heard = peer.query_acked or (peer.heard is not None and peer.heard <= _max_normal_silence(seen))
    sender, receiver = (seen.name, peer.name) if is_heard else (peer.name, seen.name)
    port = peer.address.port if is_heard else seen.address.port
    remedy = (
        f"open UDP port {port} on {receiver} for {sender}: firewall, security group, port mapping; "
        f"if it is open, delete a stale NAT entry: {nat_remedy(receiver, port)}"
    )
    if not is_heard:
        remedy += "; run 'gossip doctor' on the peer to check the other direction"
    return DoctorFinding(ERROR, UDP, peer.name, f"{sender} -> {receiver}", evidence, remedy)


def _max_normal_silence(seen: Observations) -> float:
    """Return the longest normal gap between a peer's datagrams, given that it probes all members in turn."""
    return max(MIN_SILENCE, 2 * seen.alive_peers * seen.probe_interval)


def _tcp_out(seen: Observations, peer: PeerReport) -> DoctorFinding:
    return DoctorFinding(
        ERROR,
        "tcp",
        peer.name,
        f"{seen.name} -> {peer.name}",
        f"TCP: 0 of {peer.tries} pings answered at {peer.address}; UDP: {peer.small} of {peer.tries}",
        f"open TCP port {peer.address.port} on {peer.name} for {seen.name}",
    )


def _mtu(seen: Observations, peer: PeerReport) -> DoctorFinding:
    return DoctorFinding(
        ERROR,
        "mtu",
        peer.name,
        f"{seen.name} -> {peer.name}",
        f"UDP: {peer.small} of {peer.tries} small pings answered, "
        f"but 0 of {peer.tries} of {seen.packet_bytes} bytes",
        f"allow packets of {seen.packet_bytes + 28} bytes (including the IP header): raise the network's MTU "
        "(VPN, overlay), or allow IP fragments and ICMP 'fragmentation needed'",
    )


def _address_of_peer(peer: PeerReport, evidence: str) -> DoctorFinding:
    return DoctorFinding(
        ERROR,
        "address",
        peer.name,
        "",
        evidence,
        f"start {peer.name} with --advertise and an address that its peers can reach",
    )


def _own_address(seen: Observations) -> Iterator[DoctorFinding]:
    """Yield a finding if this agent advertises a loopback address to other machines."""
    if ip_address(seen.address.host).is_loopback:
        elsewhere = [peer for peer in seen.peers if not ip_address(peer.address.host).is_loopback]
        if elsewhere:
            yield DoctorFinding(
                ERROR,
                "address",
                "",
                "",
                f"this agent advertises {seen.address}, which is loopback, to {len(elsewhere)} peers "
                f"elsewhere, such as {elsewhere[0].name} at {elsewhere[0].address}",
                "set --advertise to an address of this machine that peers can reach",
            )


def _inbound_streams(seen: Observations) -> Iterator[DoctorFinding]:
    """Yield a finding for each peer whose periodic push/pull connections do not arrive at this agent."""
    threshold = MISSED_PUSH_PULLS * seen.push_pull_interval * max(1, seen.alive_peers)
    for peer in seen.peers:
        host = peer.address.host
        last = seen.streams_from.get(host)
        silent = seen.running if last is None else seen.now - last
        is_only_peer_on_host = sum(other.address.host == host for other in seen.peers) == 1
        if peer.small and is_only_peer_on_host and silent > threshold:
            yield DoctorFinding(
                ERROR,
                "tcp",
                peer.name,
                f"{peer.name} -> {seen.name}",
                f"no stream from {host} in {silent:.0f} s, "
                f"about {silent / threshold * MISSED_PUSH_PULLS:.0f} were expected; "
                f"UDP: {peer.small} of {peer.tries} pings answered",
                f"open TCP port {seen.address.port} on {seen.name} for {peer.name}",
            )


# --- keys, names and delays --------------------------------------------------------------------------------


def _keys(seen: Observations) -> Iterator[DoctorFinding]:
    names = {peer.address.host: peer.name for peer in seen.peers}
    for host, errors in (seen.complaints | seen.key_errors).items():
        who = names.get(host, host)
        evidence = f"{errors.count} messages rejected, the last {seen.now - errors.at:.0f} s ago: "
        evidence += errors.reason
        if host in seen.key_errors:
            yield _with_evidence(key_mismatch(seen.name, who), evidence)
        else:
            hint = "" if seen.is_encrypted else ", and whether it encrypts while this agent does not"
            remedy = f"check what runs at {host}{hint}"
            yield DoctorFinding(WARNING, "protocol", who, f"{who} -> {seen.name}", evidence, remedy)


def _public_peers(seen: Observations) -> Iterator[DoctorFinding]:
    if seen.public_peers:
        hosts = listed(sorted(seen.public_peers), MAX_LISTED_ADDRESSES)
        evidence = f"{seen.name} has no key, so it has ignored these public addresses: {hosts}"
        yield DoctorFinding(WARNING, "key", "", "", evidence, f"if these hosts are yours, {KEY_REMEDY}")


def _names(seen: Observations) -> Iterator[DoctorFinding]:
    for name, conflict in seen.conflicts.items():
        evidence = f"seen {conflict.count} times, the last {seen.now - conflict.at:.0f} s ago"
        yield _with_evidence(name_conflict(name, conflict.mine, conflict.theirs), evidence)


def _with_evidence(finding: DoctorFinding, evidence: str) -> DoctorFinding:
    return finding._replace(seen=f"{finding.seen}; {evidence}")


def _delays(seen: Observations) -> Iterator[DoctorFinding]:
    late = [delay for delay in seen.delays if delay.late >= seen.probe_timeout]
    if not late:
        return
    worst = max(late, key=lambda delay: delay.late)
    yield DoctorFinding(
        WARNING,
        "delay",
        "",
        "",
        f"the event loop woke late {len(late)} times in the last {WINDOW / 60:.0f} min; "
        f"worst: {worst.late:.1f} s, {seen.now - worst.at:.0f} s ago; "
        f"peers wait {seen.probe_timeout:g} s for an answer",
        "give the agent's process CPU time (cgroup limit, steal time, SIGSTOP, a suspended machine): "
        "peers will suspect it, and its own suspicions are unreliable",
    )


def _last_heard(peer: PeerReport) -> str:
    if peer.heard is None:
        return "no datagram has ever arrived from its address"
    return f"the last datagram from its address came {peer.heard:.1f} s ago"
