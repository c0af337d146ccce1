"""Probes, relays, local health and gossip follow docs/protocol 3.8 to 3.11, with the shipped profiles."""

from collections import Counter
from math import ceil, log, log2, log10

import pytest

from gossip.swim.awareness import LocalHealth
from gossip.swim.config import push_pull_delay, suspicion_minimum
from gossip.swim.detector import PROBE, PingLate, VerdictDue
from gossip.swim.effects import OpenPushPull, OpenStreamPing, PathsChecked
from gossip.wire.messages import Ack, Alive, Dead, IndirectPing, MemberState, Nack, Ping, Suspect
from tests.unit.properties.models import BOTH, PROFILES, RARELY, given_choices, model_test, step
from tests.unit.swim.harness import ME, PORT, UNKNOWN_PEER, Rig, address_of, alive, host

MOMENT = 1e-4


def rig_with(profile, peers, seed=1):
    rig = Rig(PROFILES[profile], seed=seed, members=[f"n{number + 1}" for number in range(peers)])
    rig.stop_anti_entropy()
    rig.drain_queue()
    return rig


class Probes:
    """Each step is one periodic probe. A suspect refutes at once."""

    @step(profile=PROFILES, peers=(1, 2, 3, 6), protocol=(5, 5, 5, 4, 3, 2))
    def __init__(self, profile, peers, protocol):
        self.rig, self.config = rig_with(profile, peers + 1), PROFILES[profile]
        self.peers, self.protocol = [f"n{number + 1}" for number in range(peers)], protocol
        self.rig.declare_dead(f"n{peers + 1}")
        for name in self.peers:
            self.refute(name)
        self.score, self.mean, self.deviation = 0, 0.0, 0.0
        self.started, self.probed = None, Counter(dict.fromkeys(self.peers, 0))

    def refute(self, name):
        versions = bytes((1, self.protocol, 2, 2, 5, 5))
        self.rig.receive(alive(name, self.rig.member(name).incarnation + 1, versions=versions))
        self.rig.drain_queue()

    @property
    def timeout(self):
        measured = max(0.2, self.mean + 4 * self.deviation)
        return min(measured, self.config.probe_timeout) if self.mean else self.config.probe_timeout

    def begin(self):
        ping, to = self.rig.begin_probe()
        assert (ping, to) == (Ping(ping.seq, ping.node, host(ME), PORT, ME), address_of(ping.node))
        self.started = self.rig.now
        self.probed[ping.node] += 1
        return ping

    def ask_relays(self, ping):
        rig = self.rig
        rig.receive(Ack(ping.seq ^ 1), Nack(ping.seq ^ 1))
        rig.fire_until(PingLate)
        assert rig.now - self.started == pytest.approx(self.timeout)
        request = IndirectPing(
            ping.seq, host(ping.node), PORT, ping.node, self.protocol >= 4, host(ME), PORT, ME
        )
        count = min(self.config.indirect_checks, len(self.peers) - 1)
        assert [message for message, _ in rig.sent(IndirectPing)] == [request] * count
        relays = [to for _, to in rig.sent(IndirectPing)]
        assert len({address_of(name) for name in self.peers if name != ping.node} & set(relays)) == count
        streams = [(each.to, each.seq) for each in rig.emitted(OpenStreamPing)]
        assert streams == ([(address_of(ping.node), ping.seq)] if self.protocol >= 3 else [])
        return relays

    @step(2, share_of_timeout=(0.01, 0.3, 0.9), is_relayed=RARELY)
    def acked(self, share_of_timeout, is_relayed):
        ping = self.begin()
        if is_relayed:
            self.ask_relays(ping)
        self.rig.advance(0.1 if is_relayed else share_of_timeout * self.timeout)
        self.rig.layer.completed.clear()
        self.rig.receive(Ack(ping.seq, b"coordinate"), Ack(ping.seq, b"duplicate"))
        took = self.rig.now - self.started
        measured = [(ping.node, took, b"coordinate")] if took < self.config.probe_timeout else []
        assert self.rig.layer.completed == measured
        self.deviation = (3 * self.deviation + abs(took - self.mean)) / 4 if self.mean else took / 2
        self.mean = (7 * self.mean + took) / 8 if self.mean else took
        self.score = max(0, self.score - 1)

    @step(
        2, nacks=(0, 1, 3, 3), tcp=("silent", "silent", "acked", "accepted", "refused"), refutes_early=RARELY
    )
    def unanswered(self, nacks, tcp, refutes_early):
        rig, ping = self.rig, self.begin()
        relays = self.ask_relays(ping)
        nacking = relays if self.protocol >= 4 else []
        tcp = tcp if self.protocol >= 3 else "not sent"
        respond_over_tcp(rig, ping.seq, tcp)
        for relay in nacking[:nacks] * 2:
            rig.receive(Nack(ping.seq), source=relay)
        if refutes_early:
            self.refute(ping.node)
        missing = len(nacking[nacks:]) if nacking else 1
        duration = self.config.probe_interval * (self.score + 1)
        if self.score == 0 and not missing and tcp in ("silent", "refused"):
            duration = self.timeout
        elif self.score == 0 and tcp == "refused":
            duration = min(duration, 2 * self.timeout)
        rig.fire_until(VerdictDue)
        assert rig.now - self.started == pytest.approx(duration)
        is_suspect = tcp != "acked" and not refutes_early
        assert rig.layer.events == ([("suspected", ping.node, ME)] if is_suspect else [])
        self.score = min(7, max(0, self.score + {"acked": -1, "refused": 0}.get(tcp, missing)))
        self.refute(ping.node)

    def check(self):
        assert self.rig.node.health.score == self.score
        assert list(self.probed) == self.peers
        assert max(self.probed.values()) - min(self.probed.values()) <= 1
        if self.started:
            due = max(self.rig.now, self.started + self.config.probe_interval)
            assert self.rig.node.deadlines.when(PROBE) == pytest.approx(due)


test_only_a_member_that_acks_by_no_path_is_suspected = model_test(Probes, runs=60, steps=25)


def respond_over_tcp(rig, seq, tcp):
    if tcp in ("accepted", "acked"):
        rig.node.stream_ping_accepted(seq)
    if tcp == "acked":
        rig.node.stream_ping_answered(seq)
    if tcp == "refused":
        rig.node.stream_ping_failed(seq, "refused", rig.now, refused=True)


@given_choices(
    60, profile=PROFILES, ack=("in time", "late", "never"), nack=BOTH, names_source=BOTH, port=(9, 0)
)
def test_relay_replies_once_with_the_requesters_sequence_number(profile, ack, nack, names_source, port):
    rig = rig_with(profile, 2)
    rig.stop_probing()
    source = (host("n1"), PORT, "n1") if names_source else ()
    requester = address_of("n1") if names_source else UNKNOWN_PEER
    rig.receive(IndirectPing(77, host("n2"), port, "n2", nack, *source))
    ((ping, to),) = rig.sent(Ping)
    assert (to.host, to.port) == (address_of("n2").host, port or PORT)
    assert ping == Ping(ping.seq, "n2", host(ME), PORT, ME)
    rig.advance(rig.config.probe_timeout + (-MOMENT if ack == "in time" else MOMENT))
    if ack != "never":
        rig.receive(Ack(ping.seq, b"coordinate"), Ack(ping.seq))
    rig.advance(10)
    assert rig.sent(Ack) == ([(Ack(77), requester)] if ack == "in time" else [])
    assert rig.sent(Nack) == ([(Nack(77), requester)] if ack != "in time" and nack else [])
    assert len(rig.node.detector.relays) == 0


@given_choices(40, profile=PROFILES, name=(ME, "", "other"), sender=("n1", "n9"))
def test_ping_is_acked_only_under_this_name_and_only_members_get_gossip(profile, name, sender):
    rig = rig_with(profile, 1)
    rig.stop_probing()
    rig.layer.payload = b"coordinate"
    rig.receive(alive("n2"))
    ping, is_mine, is_member = Ping(7, name, host(sender), PORT, sender), name != "other", sender == "n1"
    rig.receive(ping, alive("n3"))
    ack = Ack(7, b"coordinate" if is_member else None)
    assert rig.sent(Ack) == ([(ack, address_of(sender))] if is_mine else [])
    assert bool(rig.sent(Alive)) == (is_mine and is_member)
    assert ("n3" in rig.node.table.by_name) == is_mine
    assert rig.node.answer_stream_ping(ping) == (Ack(7) if is_mine else None)
    for _ in range(10):
        rig.advance(1.5)
        rig.receive(ping)
    assert len(rig.emitted(OpenPushPull)) == (2 if is_mine and not is_member else 0)


TCP_RESULTS = ("refused", "refused", "silent", "silent", "accepted", "acked")


@given_choices(
    200,
    profile=PROFILES,
    first=TCP_RESULTS,
    later=TCP_RESULTS,
    nacks=(True, True, False),
    confirmations=range(5),
)
def test_suspect_dies_early_only_if_it_is_absent_twice_and_confirmed(
    profile, first, later, nacks, confirmations
):
    rig = rig_with(profile, 6)
    rig.stop_probing()
    config, start = rig.config, rig.now
    for number in range(confirmations + 1):
        rig.suspect("n1", f"n{number + 2}")
    assert (Suspect(1, "n1", ME), address_of("n1")) in rig.sent(Suspect)
    while rig.state("n1") is MemberState.SUSPECT:
        timeout = rig.node.view.suspicions["n1"].deadline
        rig.drain_queue()
        rig.clear_records()
        rig.fire()
        for stream in rig.emitted(OpenStreamPing):
            respond_over_tcp(rig, stream.seq, first if rig.now < start + config.restart_grace else later)
        for request, relay in rig.sent(IndirectPing) if nacks else ():
            rig.receive(Nack(request.seq), source=relay)
    absent = {"refused", "silent"} if nacks else {"refused"}
    needed = 1 if later == "refused" else config.suspicion_mult - 2
    if {first, later} <= absent and confirmations + 1 >= needed:  # its own probe confirms too
        assert config.restart_grace <= rig.now - start <= config.restart_grace + config.probe_timeout + MOMENT
    else:
        assert rig.now == timeout


@given_choices(60, profile=PROFILES, peers=(1, 2, 8, 9, 10, 30), is_idle=BOTH, seed=range(256))
def test_broadcast_is_sent_the_documented_number_of_times(profile, peers, is_idle, seed):
    rig = rig_with(profile, peers, seed)
    rig.stop_probing()
    rig.advance(5.0 if is_idle else 0.0)
    rig.node.announce(b"new", rig.now, token=7)
    at_once = min(peers, ceil(log(peers + 2)) + 3) if is_idle else 0
    assert len({to for _, to in rig.sent(Alive)}) == at_once
    limit = ceil(0.75 * rig.config.retransmit_mult * log(peers + 2))
    reported_after = min(limit, rig.config.retransmit_mult * ceil(log10(peers + 2)))
    sent = int(is_idle)
    while sent < limit:
        rig.clear_records()
        rig.advance(rig.config.gossip_interval)
        targets = {packet.to for packet in rig.packets() if packet.crc} - {address_of(ME)}
        assert len(targets) == min(peers, rig.config.gossip_nodes, limit - sent)
        sent += len(targets)
        assert rig.layer.finished == ([7] if sent >= reported_after else [])
    assert not rig.queued()


@given_choices(30, profile=PROFILES, is_recent=BOTH, reporter=("n1", "n9"))
def test_departed_member_gets_only_accusations_and_only_for_a_while(profile, is_recent, reporter):
    rig = rig_with(profile, 2)
    rig.stop_probing()
    rig.advance(100)
    rig.declare_dead("n1", reporter)
    rig.advance(rig.config.gossip_to_the_dead + (-2 if is_recent else MOMENT))
    rig.clear_records()
    rig.declare_dead("n2")
    rig.node.announce(b"news", rig.now, token=0)
    rig.advance(2)
    received = {type(message) for message, to in rig.sent(object) if to == address_of("n1")}
    assert received == ({Dead} if is_recent else set())


@given_choices(40, members=(1, 9, 10, 11, 32, 33, 64, 65, 100, 999, 5000))
def test_timeouts_grow_with_the_logarithm_of_the_cluster(members):
    assert suspicion_minimum(4, members, 5.0) == pytest.approx(20 * max(1, log10(members)), abs=0.02)
    assert push_pull_delay(30, members) == 30 * max(1, ceil(log2(members / 32)) + 1)


@given_choices(40, late=(0.01, 0.1, 0.5, 1.2, 60.0), times=(1, 2, 4), seconds=(0, 5, 10, 60))
def test_lag_rises_in_steps_and_halves_every_five_seconds(late, times, seconds):
    health = LocalHealth(8, 1.0)
    for _ in range(times):
        health.woke(late, 100.0)
    health.woke(0.0, 100.0 + seconds / 2)
    lag = min(late, 0.5 * times) / 2 ** (seconds / 5)
    assert health.lag_allowance(100.0 + seconds) == pytest.approx(3 * lag if lag > 0.02 else 0)


@given_choices(
    80,
    known=(1, 1_800_000_000, 3 * 2**30 + 9),
    excess=(-1, 0, 1),
    kind=(Alive, Suspect, Dead),
    name=("n1", ME),
)
def test_incarnation_rises_up_to_its_limit_and_can_always_be_refuted(known, excess, kind, name):
    rig = rig_with("lan", 0)
    rig.receive(alive("n1", known))
    before = rig.member(name).incarnation
    incarnation = max(before, 3 * 2**30) + 2**16 + excess
    rig.receive(alive(name, incarnation) if kind is Alive else kind(incarnation, name, "n9"))
    needs_margin = kind is not Alive and name != ME
    is_accepted = excess + needs_margin <= 0
    is_refuted = is_accepted and name == ME
    assert rig.member(name).incarnation == (incarnation + is_refuted if is_accepted else before)
    assert rig.node.health.score == is_refuted


@given_choices(25, small=BOTH, full=BOTH, stream=BOTH)
def test_path_check_reports_once_which_pings_were_acked(small, full, stream):
    rig = rig_with("lan", 1)
    rig.stop_probing()
    rig.node.check_paths("n1", rig.now)
    for (ping, _), is_acked in zip(rig.sent(Ping), (small, full), strict=True):
        if is_acked:
            rig.ack(ping)
    if stream:
        rig.node.stream_ping_answered(rig.emitted(OpenStreamPing)[0].seq)
    rig.advance(1)
    assert rig.emitted(PathsChecked) == [PathsChecked("n1", small, full, stream)]
