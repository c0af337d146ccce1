"""Which member histories count as flapping. tests/integration/doctor has a real flapping agent."""

import pytest

from gossip.agent.diagnosis.flapping import MIN_OUTAGES, count_outages, flapping_members
from gossip.agent.diagnosis.member_history import MemberHistoryEntry
from gossip.agent.node.symptoms import WINDOW
from gossip.swim.evidence import Evidence, ProbeRecord
from gossip.wire.address import Address

PROBED = Evidence(probe=ProbeRecord(0.0, (), ()))
CONFIRMED = Evidence(accuser="n2", witnesses=("n3",))
REPORTED = Evidence(accuser="n2")


def entries(*events):
    return [MemberHistoryEntry(kind, 0.0, 1, Address("10.0.0.1", 7946), proof) for kind, proof in events]


@pytest.mark.parametrize(
    ("events", "outages"),
    [
        ([("suspected", PROBED), ("failed", PROBED), ("returned", None)], 1),
        ([("suspected", REPORTED), ("confirmed", CONFIRMED), ("refuted", CONFIRMED)], 1),
        ([("suspected", REPORTED), ("refuted", REPORTED)], 0),
        ([("failed", REPORTED), ("returned", None)], 0),
        ([("suspected", PROBED), ("left", PROBED), ("returned", None)], 0),
        ([("suspected", PROBED), ("failed", PROBED)], 0),
    ],
)
def test_outage_needs_a_failed_probe_or_a_confirmation_and_a_recovery(events, outages):
    assert count_outages(entries(*events) * 4, WINDOW) == 4 * outages


def test_old_outages_do_not_count():
    assert count_outages(entries(("failed", PROBED), ("returned", None)), WINDOW + 1) == 0


def test_member_with_few_outages_may_have_been_restarted():
    assert flapping_members("lb", {"web-1": MIN_OUTAGES - 1}, 4) == []


def test_finding_names_the_member_with_the_most_outages_first():
    (finding,) = flapping_members("lb", {"web-1": 3, "web-2": 5, "web-3": 1}, 4)
    assert finding.peer == "web-2"
    assert finding.seen.endswith("contact with web-2 (5 times), web-1 (3 times)")


def test_agent_that_keeps_losing_most_peers_suspects_its_own_host():
    (finding,) = flapping_members("lb", {"web-1": 3, "web-2": 3, "web-3": 3}, 4)
    assert finding.peer == ""
    assert "restarts of lb;" in finding.remedy
