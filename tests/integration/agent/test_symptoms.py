"""The symptoms that the agent collects for ``gossip doctor``."""

import pytest

from gossip.agent.node.symptoms import (
    MAX_DATAGRAM_SOURCES,
    MAX_DELAYS,
    MAX_SYMPTOMS,
    NOTEWORTHY_DELAY,
    WINDOW,
    Symptoms,
)
from gossip.swim.effects import MessageRejected, NameConflict, PingFromElsewhere
from gossip.wire.address import Address
from tests.unit.swim.harness import address_of


def test_symptoms_are_aggregated_per_peer():
    symptoms = Symptoms(0.0)
    symptoms.complaint("10.0.0.1:7946", "first", 1.0)
    symptoms.complaint("10.0.0.1:50000", "second", 2.0)
    complaint = symptoms.complaints["10.0.0.1"]
    assert (complaint.reason, complaint.count, complaint.at) == ("second", 2, 2.0)


def test_effects_of_the_node_become_symptoms():
    symptoms = Symptoms(0.0)
    conflict = NameConflict("n1", address_of("n1"), address_of("n2"))
    elsewhere = PingFromElsewhere("n3", address_of("n4"))
    symptoms.observe([conflict, conflict, elsewhere, MessageRejected("10.0.0.9:1", "broken")], 5.0)
    symptoms.observe([MessageRejected("n7", "a row of a push/pull, which has no address")], 6.0)
    assert symptoms.conflicts["n1"].count == 2
    assert symptoms.elsewhere == {"n3": (address_of("n4"), 5.0)}
    assert list(symptoms.complaints) == ["10.0.0.9"]


@pytest.mark.parametrize("kept", ["complaints", "streams", "conflicts", "elsewhere"])
def test_oldest_symptom_is_dropped_at_the_limit(kept):
    symptoms = Symptoms(0.0)

    def add(number: int) -> None:
        if kept == "complaints":
            symptoms.complaint(f"h{number}:1", "broken", 1.0)
        elif kept == "streams":
            symptoms.stream(f"h{number}:1", 1.0)
        elif kept == "conflicts":
            symptoms.observe([NameConflict(f"h{number}", address_of("n1"), address_of("n2"))], 1.0)
        else:
            symptoms.observe([PingFromElsewhere(f"h{number}", address_of("n1"))], 1.0)

    for number in range(MAX_SYMPTOMS):
        add(number)
    assert len(getattr(symptoms, kept)) == MAX_SYMPTOMS
    add(0)  # known: now the newest
    add(MAX_SYMPTOMS)
    assert len(getattr(symptoms, kept)) == MAX_SYMPTOMS
    assert {"h0", "h2"} <= set(getattr(symptoms, kept))
    assert "h1" not in getattr(symptoms, kept)


def test_addresses_of_members_are_remembered_within_a_bound():
    symptoms = Symptoms(0.0)
    for port in range(MAX_DATAGRAM_SOURCES + 1):
        symptoms.datagram(Address("10.0.0.1", port), 1.0)
    assert len(symptoms.datagrams) == MAX_DATAGRAM_SOURCES
    assert Address("10.0.0.1", 0) not in symptoms.datagrams


def test_only_a_limited_number_of_late_wakeups_is_kept():
    symptoms = Symptoms(0.0)
    symptoms.woke(NOTEWORTHY_DELAY / 2, 1.0)
    assert not symptoms.delays
    for number in range(MAX_DELAYS + 1):
        symptoms.woke(NOTEWORTHY_DELAY, float(number))
    assert len(symptoms.delays) == MAX_DELAYS
    assert symptoms.delays[0].at == 1.0


def test_old_symptoms_expire():
    symptoms = Symptoms(0.0)
    for now in (0.0, 1.0):
        symptoms.complaint(f"h{now}:1", "broken", now)
        symptoms.observe([NameConflict(f"n{now}", address_of("n1"), address_of("n2"))], now)
        symptoms.observe([PingFromElsewhere(f"n{now}", address_of("n1"))], now)
        symptoms.woke(1.0, now)
    symptoms.prune(WINDOW + 0.5)
    assert list(symptoms.complaints) == ["h1.0"]
    assert list(symptoms.conflicts) == list(symptoms.elsewhere) == ["n1.0"]
    assert [delay.at for delay in symptoms.delays] == [1.0]
