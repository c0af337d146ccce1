"""Tests of the evidence that the delegate receives: the accuser, the channel and the failed probe."""

from gossip.swim.detector import PingLate, VerdictDue
from gossip.swim.evidence import Channel, Evidence, Origin, ProbeRecord
from gossip.wire.codec import encode
from gossip.wire.messages import MemberState, Suspect
from tests.unit.swim.harness import ME, UNKNOWN_PEER, Layer, Rig, address_of, alive, row

OTHERS = tuple(f"n{i}" for i in range(1, 8))


class EvidenceRecorder(Layer):
    """A delegate that records each suspicion event with its evidence."""

    def __init__(self) -> None:
        super().__init__()
        self.reports: list[tuple[str, Evidence]] = []

    def member_suspected(self, member, evidence, now):
        self.reports.append(("suspected", evidence))

    def suspicion_confirmed(self, member, evidence, now):
        self.reports.append(("confirmed", evidence))

    def suspicion_refuted(self, member, evidence, now):
        self.reports.append(("refuted", evidence))

    def member_gone(self, member, evidence, now):
        self.reports.append(("gone", evidence))


def recording_rig(*, probing: bool = False) -> tuple[Rig, list[tuple[str, Evidence]]]:
    recorder = EvidenceRecorder()
    rig = Rig(members=OTHERS, layer=recorder)
    if not probing:
        rig.stop_probing()
    return rig, recorder.reports


def test_evidence_and_probe_record_fields_default_to_empty():
    assert ProbeRecord(1.0, (), ()) == ProbeRecord(1.0, (), (), 0.0, 0, None)
    default_origin = Origin(Channel.GOSSIP, "")
    assert Evidence() == Evidence("", "", (), 0.0, None, default_origin, 0.0, 0.0, 0, 0, 0)


def test_evidence_from_gossip_names_the_accuser_and_the_sender():
    rig, events = recording_rig()
    rig.receive(Suspect(1, "n1", "n2"), source=address_of("n4"))
    ((kind, evidence),) = events
    assert (kind, evidence.reporter, evidence.accuser) == ("suspected", "n2", "n2")
    assert evidence.origin == Origin(Channel.GOSSIP, "n4")
    assert (evidence.deadline - rig.now, evidence.minimum, evidence.confirmations) == (24.0, 4.0, 2)


def test_evidence_names_an_unknown_sender_by_its_address():
    rig, events = recording_rig()
    rig.receive_bytes(encode(Suspect(1, "n1", "n2")), source=UNKNOWN_PEER)
    assert events[0][1].origin == Origin(Channel.GOSSIP, str(UNKNOWN_PEER))


def test_evidence_from_a_push_pull_names_the_peer():
    rig, events = recording_rig()
    remote = rig.node.local_state(join=False)
    remote = type(remote)(False, (*remote.nodes, row("n1", state=MemberState.DEAD)), b"")
    rig.node.merge_remote_state(remote, rig.now, peer="n5")
    assert events[0][1].origin == Origin(Channel.PUSH_PULL, "n5")


def test_a_failed_probe_is_the_evidence_for_the_suspicion_it_starts():
    rig, events = recording_rig(probing=True)
    ping, _ = rig.begin_probe()
    rig.fire_until(PingLate)
    rig.node.stream_ping_failed(ping.seq, "connection refused", rig.now)
    rig.fire_until(VerdictDue)
    ((kind, evidence),) = events
    assert (kind, evidence.accuser, evidence.origin.channel) == ("suspected", ME, Channel.OWN_PROBE)
    assert len(evidence.probe.relays) == rig.config.indirect_checks
    assert evidence.probe.stream == "connection refused"
    assert evidence.probe.deadline - evidence.probe.started == rig.config.probe_interval
    assert evidence.health == rig.node.health.score > evidence.probe.health == 0


def test_a_confirmation_names_its_reporter_and_shortens_the_deadline():
    rig, events = recording_rig()
    rig.suspect("n1", "n2")
    rig.advance(1.0)
    rig.suspect("n1", "n3")
    rig.suspect("n1", "n3")  # received twice, reported once
    assert [kind for kind, _ in events] == ["suspected", "confirmed"]
    evidence = events[1][1]
    assert (evidence.reporter, evidence.accuser, evidence.witnesses) == ("n3", "n2", ("n3",))
    assert evidence.deadline < events[0][1].deadline


def test_evidence_of_a_refutation_has_its_incarnation():
    rig, events = recording_rig()
    rig.suspect("n1", "n2")
    rig.receive(alive("n1", 2))
    kind, evidence = events[-1]
    assert (kind, evidence.reporter, evidence.accuser, evidence.incarnation) == ("refuted", "n1", "n2", 2)
