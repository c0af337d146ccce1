"""The fields of the log lines about failed members and long queues."""

import logging

import pytest

from gossip.agent.node.event_log import MemberEventLog
from gossip.serf.effects import MemberFailed, MemberJoined, MemberSuspected, QueueDeep, SuspicionConfirmed
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.evidence import Evidence, ProbeRecord
from tests.unit.swim.harness import alive

MEMBER = SerfMember(alive("n1"), MemberStatus.FAILED, 0, 0.0)
FIELDS = ("reporter", "suspected_by", "witnesses", "relays", "relays_answered")


@pytest.mark.parametrize(
    ("evidence", "fields"),
    [
        (Evidence("n2"), {"reporter": "n2"}),
        (
            Evidence("n2", "n3", ("n4", "n5"), 1.0, ProbeRecord(0.0, ("n6", "n7"), ("n7",))),
            {
                "reporter": "n2",
                "suspected_by": "n3",
                "witnesses": "n4,n5",
                "relays": "n6,n7",
                "relays_answered": "n7",
            },
        ),
    ],
)
def test_failure_is_logged_with_its_reporter_and_relays(evidence, fields, caplog):
    with caplog.at_level(logging.INFO, "gossip.agent"):
        MemberEventLog().report(MemberFailed(MEMBER, evidence), 0.0)
    (record,) = caplog.records
    assert record.message == "member failed"
    assert {name: value for name, value in vars(record).items() if name in FIELDS} == fields


@pytest.mark.parametrize(
    ("effect", "reporter"),
    [
        (MemberSuspected(MEMBER, "n2"), "n2"),
        (MemberSuspected(MEMBER, ""), None),
        (SuspicionConfirmed(MEMBER, Evidence("n3")), "n3"),
    ],
)
def test_suspicion_is_logged_with_its_reporter_if_the_reporter_is_known(effect, reporter, caplog):
    with caplog.at_level(logging.INFO, "gossip.agent"):
        MemberEventLog().report(effect, 0.0)
    (record,) = caplog.records
    assert getattr(record, "reporter", None) == reporter


@pytest.mark.parametrize(
    ("effect", "message", "fields"),
    [
        (QueueDeep("event", 128, 0), "broadcast queue is deep", {"queue": "event", "depth": 128}),
        (
            QueueDeep("intent", 4096, 7),
            "broadcast queue is full: dropping",
            {"queue": "intent", "depth": 4096, "dropped": 7},
        ),
    ],
)
def test_a_deep_queue_is_a_warning_that_says_whether_broadcasts_were_dropped(effect, message, fields, caplog):
    MemberEventLog().report(effect, 0.0)
    (record,) = caplog.records
    assert (record.levelno, record.message) == (logging.WARNING, message)
    names = ("queue", "depth", "dropped")
    assert {name: value for name, value in vars(record).items() if name in names} == fields


def test_lines_of_one_moment_share_their_time_but_not_their_fields(caplog):
    events = MemberEventLog()
    with caplog.at_level(logging.INFO, "gossip.agent"):
        events.report(MemberFailed(MEMBER, Evidence("n2")), 0.0)
        events.report(MemberJoined(MEMBER), 0.0)
        events.report(MemberJoined(MEMBER), 1.0)
        logging.getLogger("gossip.agent").setLevel(logging.WARNING)
        events.report(MemberJoined(MEMBER), 1.0)
    failed, joined, later = caplog.records
    assert (failed.message, joined.message) == ("member failed", "member joined")
    assert not hasattr(joined, "reporter")
    assert failed.created == joined.created != later.created
