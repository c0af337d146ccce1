"""The text and JSON output of ``gossip explain``, including members without any history."""

import json
import signal

import pytest

from gossip.cli.explain_format import LATEST, ago, as_json, format_explanation, moment
from gossip.ipc.case_bodies import EvidenceBody, Explanation, HistoryEntryBody, ProbeBody
from tests.support.agents import OURS, SERF, agents
from tests.support.waiting import eventually

T0 = 1_764_000_000_000
PROBE = ProbeBody(T0 - 1000, 1000, 0, ("n4", "n5"), ("n4",), True, "connection refused")
SUSPECTED = EvidenceBody("n1", "n1", (), "own probe", "", 24_000, 4_000, 2, 1, PROBE)


def entry(kind: str, at: int, evidence: EvidenceBody | None = None) -> HistoryEntryBody:
    return HistoryEntryBody(kind, T0 + at, 3, "10.0.0.9:7946", evidence)


def told(*entries: HistoryEntryBody, **fields: object) -> list[str]:
    known = {"node": "n9", "observer": "n1", "now": T0 + 60_000, "is_known": True, "status": "failed"}
    return list(format_explanation(Explanation(**(known | fields), entries=entries)))


def test_failure_is_explained_with_reporters_times_and_probes():
    failed = SUSPECTED._replace(reporter="n2", witnesses=("n3",), timeout=4_000)
    assert told(
        entry("suspected", 0, SUSPECTED),
        entry("confirmed", 2_000, failed._replace(reporter="n3", timeout=14_000)),
        entry("failed", 4_000, failed),
    ) == [
        "n9 has failed, according to n1.",
        "2025-11-24T16:00:00.000Z  (60.0 s ago)  suspected by n1 (this agent), whose probe got no answer",
        "    direct ping from n1, sent 2025-11-24T15:59:59.000Z: no answer in 1 s",
        "    indirect pings through n4 and n5: n4 got no answer either; n5 did not respond",
        "    ping over TCP: connection refused",
        "    suspicion timeout: 24 s, 4 s after 2 confirmations; "
        "local health of n1: 1 (degraded, so it used longer probe timeouts)",
        "2025-11-24T16:00:02.000Z  (58.0 s ago)  confirmed by n3: suspicion timeout is now 14 s",
        "2025-11-24T16:00:04.000Z  (56.0 s ago)  declared failed by n2 without a refutation "
        "(suspected by n1; confirmed by n3)",
    ]


@pytest.mark.parametrize(
    ("channel", "accuser", "sender", "text"),
    [
        ("gossip", "n2", "n2", "suspected by n2"),
        ("gossip", "n2", "n4", "suspected by n2, reported through gossip from n4"),
        ("push/pull", "", "n4", "suspected: the state of n4 (push/pull) listed it as suspected or failed"),
        ("push/pull", "", "", "suspected: the state of a peer (push/pull) listed it as suspected or failed"),
    ],
)
def test_explanation_names_the_channel_of_a_suspicion(channel, accuser, sender, text):
    evidence = SUSPECTED._replace(accuser=accuser, channel=channel, sender=sender, probe=None)
    assert told(entry("suspected", 0, evidence))[1].endswith(f"  {text}")


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("refuted", "refuted by n9 itself, with incarnation 3"),
        ("returned", "returned at 10.0.0.9:7946, with incarnation 3"),
        ("leaving", "announced that it is leaving"),
        ("left", "left"),
        ("reaped", "removed from the member list"),
    ],
)
def test_explanation_shows_the_final_event(kind, text):
    assert told(entry(kind, 0))[1].endswith(f"  {text}")


def test_failure_without_a_prior_suspicion_is_reported_as_such():
    evidence = EvidenceBody("n2", "", (), "gossip", "", 0, 0, 0, 0, None)
    assert told(entry("failed", 0, evidence))[1].endswith(
        "declared failed by n2; n1 had not seen a suspicion"
    )


def test_json_has_each_duration_in_seconds_and_each_count():
    evidence = SUSPECTED._replace(probe=PROBE._replace(duration=1500, health=5))
    (event,) = as_json(Explanation(now=T0 + 60_000, entries=(entry("suspected", 250, evidence),)))["events"]
    assert (event["seconds_ago"], event["incarnation"]) == (59.75, 3)
    figures = {"timeout": 24, "shortest_timeout": 4, "confirmations_that_count": 2, "local_health": 1}
    assert event["evidence"].items() >= figures.items()
    assert event["evidence"]["probe"].items() >= {"deadline_after": 1.5, "local_health": 5}.items()


def test_headline_shows_the_current_status():
    assert (
        told(status="alive", is_suspect=True, forgotten=2)[0] == "n9 is alive but suspected, according to n1."
    )
    assert told(is_known=False)[0] == "n9 is no longer in the member list, according to n1."
    assert told(status="alive")[1] == "n1 has not seen any suspicion of n9 since n1 started."
    assert told(entry("left", 0), forgotten=2)[1] == "2 older events were discarded."


def test_times_are_formatted_in_a_suitable_unit():
    assert [ago(ms) for ms in (-5, 900, 59_000, 120_000, 7_200_000, 172_800_000)] == [
        "0.0 s ago", "0.9 s ago", "59.0 s ago", "2 min ago", "2 h ago", "2 d ago",
    ]  # fmt: skip
    assert moment(0) == "1970-01-01T00:00:00.000Z"
    assert moment(2**64 - 1) == moment(LATEST) == "9999-12-31T23:59:59.000Z"


def test_json_has_the_same_events_with_durations_in_seconds():
    case = Explanation("n9", "n1", T0 + 60_000, True, "failed", entries=(entry("suspected", 0, SUSPECTED),))
    found = json.loads(json.dumps(as_json(case)))
    (event,) = found["events"]
    assert (found["node"], found["observer"], event["event"]) == ("n9", "n1", "suspected")
    assert (event["at"], event["seconds_ago"]) == ("2025-11-24T16:00:00.000Z", 60.0)
    assert event["evidence"]["timeout"] == 24.0
    assert event["evidence"]["probe"]["got_no_answer_either"] == ["n4"]
    assert event["evidence"]["probe"]["tcp"] == "connection refused"


def test_ipc_bodies_round_trip():
    case = Explanation("n9", "n1", T0, True, "alive", True, 1, (entry("suspected", 0, SUSPECTED),))
    assert Explanation.from_fields(case.to_fields()) == case


def test_peer_explains_the_failure_of_a_killed_agent(tmp_path):
    with agents(tmp_path) as started:
        one = started.start(OURS, "o1", "-profile=local")
        two = started.start(OURS, "o2", "-profile=local", f"-retry-join={one.host}")
        eventually(lambda: "o2" in one.members(), what="the join")
        nothing = one.run("explain", "o2")
        assert nothing.returncode == 0
        assert "has not seen any suspicion of o2" in nothing.stdout
        nobody = one.run("explain", "nobody")
        assert (nobody.returncode, nobody.stdout) == (1, "")
        assert nobody.stderr == "Error explaining nobody: no member has this name (see 'gossip members')\n"
        two.signal(signal.SIGKILL)
        eventually(lambda: one.statuses().get("o2") == "failed", 30, "the failure")
        story = one.run("explain", "o2").stdout
        assert story.startswith("o2 has failed, according to o1.\n")
        assert "suspected by o1 (this agent), whose probe got no answer" in story
        assert "connection refused" in story
        data = json.loads(one.run("explain", "--format=json", "o2").stdout)
        assert [event["event"] for event in data["events"]] == ["suspected", "failed"]


@pytest.mark.serf
def test_explain_reports_that_a_serf_agent_is_unsupported(tmp_path):
    with agents(tmp_path) as started:
        serf = started.start(SERF, "s1")
        done = serf.run("explain", "s1", client=OURS)
        assert done.returncode == 1
        assert done.stderr.startswith("Error explaining s1: the agent at ")
        assert "does not support 'explain'" in done.stderr
