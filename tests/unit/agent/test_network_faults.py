"""Which cause each kind of evidence names. tests/integration/networks builds the real networks."""

import pytest
from msgspec.structs import replace

from gossip.agent.diagnosis.network_faults import (
    MIN_RETURNS,
    Link,
    failed_join,
    key_mismatch,
    link_fault,
    name_conflict,
    silent_seed,
    unresolved_seed,
)
from gossip.wire.address import Address

LINK = Link(
    observer="lb",
    observer_address=Address("10.0.0.1", 7946),
    peer="web",
    peer_address=Address("10.0.0.2", 7946),
)


@pytest.mark.parametrize(
    ("evidence", "check", "cause"),
    [
        ({"source": Address("10.1.0.2", 7946)}, "address", "it sends from 10.1.0.2"),
        ({"returns": MIN_RETURNS}, "address", "separate networks"),
        ({"is_tcp_only": True, "source": Address("10.0.0.2", 1024)}, "nat", "sends from port 1024"),
        ({"is_tcp_only": True, "other_local_host": "10.1.0.1"}, "address", "lb is in two networks"),
        ({"is_tcp_only": True, "was_observer_reached": False}, "address", "in a bridge network"),
        ({"is_tcp_only": True}, "udp", "only over TCP"),
    ],
)
def test_evidence_names_its_cause(evidence, check, cause):
    finding = link_fault(replace(LINK, **evidence))
    assert finding.check == check
    assert cause in finding.seen


def test_member_that_has_returned_once_may_have_restarted():
    assert link_fault(replace(LINK, returns=MIN_RETURNS - 1)) is None


def test_many_silent_addresses_make_one_short_finding():
    addresses = [Address(f"10.0.0.{number}", 7946) for number in range(1, 10)]
    assert "10.0.0.3:7946 and 6 more" in silent_seed("lb", "gossip", addresses).seen


def test_seed_without_addresses_points_to_the_network_alias():
    assert "network alias" in unresolved_seed("web", "gossip").remedy


def test_findings_about_rejected_agents_name_the_cause_without_the_remedy():
    assert failed_join("a", "lb", "refused").seen == "a is alone, and cannot join its seed lb: refused"
    assert key_mismatch("a", "b").seen == "a rejects b: the encryption key or the label differs"
    conflict = name_conflict("b", Address("10.0.0.1", 1), Address("10.0.0.2", 1))
    assert conflict.seen == "two agents use the name b: 10.0.0.1:1 and 10.0.0.2:1"
