"""How observations become findings. tests/integration/doctor tests the real faults."""

import pytest
from msgspec.structs import replace

from gossip.agent.diagnosis.findings import MISSED_PUSH_PULLS, Observations, PeerReport, diagnose
from gossip.agent.node.symptoms import Conflict, Delay, PeerErrors
from gossip.ipc.doctor_bodies import DoctorFinding
from tests.unit.swim.harness import address_of

WELL = PeerReport(
    name="n1", address=address_of("n1"), tries=1, small=1, full=1, stream=1, query_acked=True, heard=0.5
)
SEEN = Observations(
    name="me",
    address=address_of("me"),
    now=1000.0,
    running=60.0,
    peers=[WELL],
    alive_peers=1,
    streams_from={},
    push_pull_interval=30.0,
    probe_interval=1.0,
    probe_timeout=0.5,
    packet_bytes=1400,
    complaints={},
    conflicts={},
    delays=(),
    is_encrypted=False,
)


def findings_of(*peers: PeerReport, **fields: object) -> list[tuple[str, str, str]]:
    seen = replace(SEEN, peers=list(peers), alive_peers=len(peers), **fields)
    return [(finding.check, finding.peer, finding.direction) for finding in diagnose(seen)]


def unhealthy(**fields: object) -> PeerReport:
    lost = {"tries": 3, "small": 0, "full": 0, "stream": 0, "query_acked": False, "heard": None}
    return replace(WELL, **(lost | fields))


def test_healthy_cluster_has_no_findings():
    assert findings_of(WELL) == findings_of() == []


def test_one_answer_in_three_is_enough():
    assert findings_of(unhealthy(small=1, full=1, stream=1, reply_time=0.1)) == []


@pytest.mark.parametrize(
    ("peer", "finding"),
    [
        (unhealthy(stream=3, heard=1.0), ("udp", "n1", "me -> n1")),
        (unhealthy(stream=3, query_acked=True), ("udp", "n1", "me -> n1")),
        (unhealthy(stream=3, heard=30.0), ("udp", "n1", "n1 -> me")),
        (unhealthy(small=3, full=3), ("tcp", "n1", "me -> n1")),
        (unhealthy(small=3, stream=3), ("mtu", "n1", "me -> n1")),
        (unhealthy(heard=2.0), ("unreachable", "n1", "me <-> n1")),
        (unhealthy(elsewhere=address_of("n9")), ("address", "n1", "")),
        (unhealthy(small=3, full=3, stream=1, reply_time=1.4), ("slow", "n1", "")),
        (unhealthy(small=1, full=1, stream=1, reply_time=3.0), ("slow", "n1", "")),
        (unhealthy(small=3, full=3, accepts_connections=True), ("slow", "n1", "")),
        (unhealthy(accepts_connections=True), ("slow", "n1", "")),
        (unhealthy(stream=3, heard=1.0, accepts_connections=True), ("udp", "n1", "me -> n1")),
        (unhealthy(refusal="the address is multicast"), ("address", "n1", "")),
    ],
)
def test_each_pattern_of_answers_has_one_cause(peer, finding):
    assert findings_of(peer, WELL, running=5.0) == [finding]


def test_responsive_peer_may_ping_from_another_address():
    assert findings_of(replace(WELL, elsewhere=address_of("n9"))) == []


@pytest.mark.parametrize(
    ("check", "finding"), [("nat", ("nat", "n1", "")), ("udp", ("udp", "n1", "n1 -> me"))]
)
def test_only_a_known_cause_replaces_the_advice_to_open_a_port(check, finding):
    fault = DoctorFinding("error", check, "n1", "", "seen", "remedy")
    assert findings_of(unhealthy(stream=3), network_faults=[fault]) == [finding]


def test_long_absence_of_inbound_streams_is_a_finding():
    patience = MISSED_PUSH_PULLS * SEEN.push_pull_interval
    assert findings_of(WELL, running=patience) == []
    assert findings_of(WELL, running=patience + 1) == [("tcp", "n1", "n1 -> me")]
    came = {address_of("n1").host: SEEN.now - patience}
    assert findings_of(WELL, running=2 * patience, streams_from=came) == []
    neighbour = replace(WELL, name="n2")  # on the same host: whose streams they are cannot be told
    assert findings_of(WELL, neighbour, running=9 * patience) == []


def test_loopback_address_among_remote_members_is_a_finding():
    loopback = replace(SEEN.address, host="127.0.0.1")
    assert findings_of(WELL, address=loopback) == [("address", "", "")]
    assert findings_of(replace(WELL, address=replace(WELL.address, host="127.0.0.9")), address=loopback) == []


@pytest.mark.parametrize(("host", "peer"), [(address_of("n1").host, "n1"), ("192.0.2.1", "192.0.2.1")])
def test_rejections_distinguish_a_wrong_key_from_an_unknown_peer(host, peer):
    errors = {host: PeerErrors("cannot decrypt message", 4, 990.0)}
    assert findings_of(WELL, complaints=errors) == [("protocol", peer, f"{peer} -> me")]
    assert findings_of(WELL, complaints=errors, key_errors=errors) == [("key", peer, f"{peer} -> me")]


def test_name_conflict_reports_both_addresses():
    seen = replace(SEEN, conflicts={"n5": Conflict(address_of("n5"), address_of("n6"), 3, 999.0)})
    (finding,) = diagnose(seen)
    assert (finding.check, finding.peer) == ("name", "n5")
    assert str(address_of("n5")) in finding.seen
    assert str(address_of("n6")) in finding.seen


def test_delays_are_reported_once_they_reach_the_probe_timeout():
    assert findings_of(WELL, delays=[Delay(0.49, 990.0)]) == []
    seen = replace(SEEN, delays=[Delay(0.5, 990.0), Delay(3.0, 980.0), Delay(0.1, 999.0)])
    (finding,) = diagnose(seen)
    assert finding.severity == "warning"
    assert "late 2 times" in finding.seen
    assert "worst: 3.0 s, 20 s ago" in finding.seen


def test_errors_come_before_warnings():
    findings = diagnose(replace(SEEN, peers=[unhealthy(small=3, full=3)], delays=[Delay(3.0, 980.0)]))
    assert [finding.severity for finding in findings] == ["error", "warning"]
    assert all(finding.seen and finding.remedy for finding in findings)
