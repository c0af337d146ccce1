"""Each metric has its own value, in a state where the values differ. A new metric needs a row."""

import time
from pathlib import Path
from zlib import crc32

import pytest
from msgspec.structs import replace

from gossip.agent.agent import Extension
from gossip.agent.http.metrics import DELAY_WINDOW, Metrics
from gossip.agent.node.symptoms import Delay
from gossip.drain.holds import Phase, with_holds
from gossip.ipc.departures import RECENT_DEPARTURE
from gossip.serf import effects
from gossip.serving.exposition import Family
from gossip.serving.log.handlers import logging_to_stderr
from gossip.swim.evidence import Evidence
from gossip.version import build
from gossip.wire.serf_messages import LeaveIntent, UserEvent
from lb.certificates.published import Certificate, CertificateSet, FailedOrder
from lb.policy.assessment import AssessedPoll
from lb.policy.decision import Note, PolicyPhase, PolicyState, Reason, Topic
from lb.policy.error_rate import ErrorRates
from lb.policy.traffic.report import Kept
from lb.policy.view import Responses, ServerName, ServerView, Traffic, WorkerView
from lb.queries.backend_hosts import StoppedRelease
from lb.status.backends import BackendHealth
from lb.status.certificates import DAY, certificate_metrics, certificate_report
from lb.status.metrics import backend_metrics, policy_metrics, release_metrics, server_metrics, sync_metrics
from lb.status.model import ReleasesRow
from lb.status.recent_changes import ChangeHistory
from tests.integration.agent.harness import running
from tests.support.real_haproxy import HOST
from tests.unit.deploy.virtual_host import hold
from tests.unit.lb.haproxy.api.views import A, row, servers
from tests.unit.lb.policy.reconciler_harness import reconciler
from tests.unit.serf.harness import Rig, query


def values(families: list[Family]) -> dict[str, object]:
    """Return the value of each metric, or its values by label. The prefix of gossip-lb is left out."""
    found = {
        each.name.removeprefix("gossip_lb_"): dict(each.samples) if each.label else each.samples[""]
        for each in families
    }
    assert len(found) == len(families), "two metrics have the same name"
    return found


def names(count: int, first: int = 1) -> tuple[str, ...]:
    return tuple(f"n{number}" for number in range(first, first + count))


WEB = BackendHealth(
    name="web",
    healthy=20,
    drained=7,
    down=11,
    serving=17,
    working=13,
    slow=6,
    recent=Responses(200, 50, 30, 9),
    is_failing=False,
    failing=names(8),
    ejected=names(5),
    kept={"n6": Kept.LIMIT, "n7": Kept.LIMIT, "n8": Kept.NEEDED},
    excess_delay=0,
    fail_alike=False,
    is_on_backup=False,
    is_in_maintenance=False,
    has_only_redirects=False,
)


@pytest.mark.parametrize(
    ("state", "changed"),
    [
        ({}, {}),
        ({"is_failing": True}, {"backend_failing": {"web": 1}}),
        ({"is_in_maintenance": True}, {"backend_maintenance": {"web": 1}}),
        ({"excess_delay": 2.5}, {"backend_overloaded": {"web": 1}}),
        (
            {"kept": {"n6": Kept.OVERLOAD}},
            {"backend_overloaded": {"web": 1}, "backend_kept_servers": {("web", "overload"): 1}},
        ),
        ({"recent": None}, {"backend_error_ratio": {"web": 0}}),
    ],
)
def test_backend_metrics_have_their_own_values(state, changed):
    assert values(backend_metrics([replace(WEB, **state)])) == {
        "backend_healthy_servers": {"web": 20},
        "backend_down_servers": {"web": 11},
        "backend_servers": {"web": 38},
        "serving": {"web": 17},
        "backend_error_ratio": {"web": 0.25},
        "backend_failing": {"web": 0},
        "backend_failing_servers": {"web": 8},
        "backend_ejected_servers": {"web": 5},
        "backend_overloaded": {"web": 0},
        "backend_kept_servers": {("web", "limit"): 2, ("web", "needed"): 1},
        "backend_maintenance": {"web": 0},
        **changed,
    }


def test_server_metrics_have_their_own_values():
    up = servers(row("UP", "L7OK"))[A]
    counts = {Traffic.DOWN: 2, Traffic.DRAINED: 3, Traffic.MAINTENANCE: 4, Traffic.ACTIVE: 5}
    views = {
        ServerName(traffic.name, name): ServerView(traffic)
        for traffic in counts
        for name in names(counts[traffic])
    }
    rates = ErrorRates()
    for now, responses, errors in ((0, 0, 0), (1, 100, 90), (1000, 200, 115)):
        views = views | {A: replace(up, responses=responses, errors=errors)}
        rates.observe(WorkerView(servers=views, taken_at=now))
    assert values(server_metrics(AssessedPoll(rates, WorkerView(servers=views), 1000), ["web"])) == {
        "servers": {"UP": 1, "DOWN": 2, "DRAIN": 3, "MAINT": 4, "no check": 5, "other": 0},
        "server_error_ratio": {("web", "a"): 0.25},
    }


def test_release_metrics_have_their_own_values():
    releases = [ReleasesRow("web", {"v1": 7, "v2": 4}, hosts=13, text="")]
    stopped = [StoppedRelease("web", name, names(5)) for name in ("v3", "v4", "v5")]
    assert values(release_metrics([WEB, replace(WEB, name="api")], releases, stopped)) == {
        "release_hosts": {("web", "v1"): 7, ("web", "v2"): 4},
        "backend_stopped_releases": {"web": 3, "api": 0},
    }


@pytest.mark.parametrize("phase", PolicyPhase)
def test_policy_metrics_have_their_own_values(phase):
    topics = {topic: count for count, topic in enumerate(Topic, 2)}
    notes = tuple(Note(name, topic) for topic in Topic for name in names(topics[topic]))
    history, changes = ChangeHistory(), {reason.value: count for count, reason in enumerate(Reason, 20)}
    history.counts.update(changes)
    history.decisions, history.settled_in = 40, 1.5
    decisions = replace(reconciler().snapshot, notes=notes, state=PolicyState(phase))
    assert values(policy_metrics(decisions, history)) == {
        "changes_total": changes,
        "phase": dict.fromkeys(PolicyPhase, 0) | {phase: 1},
        "held": topics[Topic.HELD],
        "decisions_total": 40,
        "settle_seconds_total": 1.5,
    }


@pytest.mark.parametrize("has_fault", [False, True])
def test_sync_metrics_have_their_own_values(has_fault):
    found = values(sync_metrics(has_fault=has_fault, drifted=2, swaps=3))
    assert found == {"drift": has_fault, "config_drift": 2, "swaps_total": 3}


def test_certificate_metrics_have_their_own_values():
    certificates = tuple(
        Certificate(path=Path(), names=(name, "z.test"), not_after=days * DAY, not_before=(days - 90) * DAY)
        for name, days in (("a.test", 60), ("a.test", 3), ("a.test", 50), ("b.test", -1), ("c.test", 70))
    )
    failed = FailedOrder("d.test", "dns", "no record", 777.0)
    found = CertificateSet(certificates, problems=names(6), failed_orders=(failed,))
    report = certificate_report(found, ["a.test", *names(8)], 0)
    assert values(certificate_metrics(found, report)) == {
        "certificate_expiry_timestamp_seconds": {"a.test": 3 * DAY, "b.test": -DAY, "c.test": 70 * DAY},
        "certificates_expiring": 2,
        "certificate_problems": 6,
        "certificate_retry_timestamp_seconds": {("d.test", "dns"): 777},
        "hosts_without_certificate": 8,
    }


HOLDS = {phase.value: count for count, phase in enumerate(Phase, 1)}
AGENT = {
    "gossip_members": {"alive": 31, "leaving": 2, "left": 9, "failed": 8},
    "gossip_members_recently_failed": 5,
    "gossip_holds": HOLDS,
    "gossip_suspects": 4,
    "memberlist_node_instances": {"alive": 29, "suspect": 4, "dead": 8, "left": 9},
    "memberlist_health_score": 6,
    "serf_queue_Intent": 11,
    "serf_queue_Event": 12,
    "serf_queue_Query": 13,
    "serf_member_flap": 7,
    "memberlist_msg_alive": 41 + 42,
    "memberlist_msg_suspect": 45 + 46,
    "memberlist_msg_dead": 43 + 44,
    "serf_member_join": 41,
    "serf_member_update": 42,
    "serf_member_failed": 43,
    "serf_member_left": 44,
    "serf_events": 47,
    "serf_queries": 48,
    "gossip_member_reaped_total": 49,
    "gossip_suspicions_total": {"failed": 40, "refuted": 50},
    "gossip_suspicion_seconds_total": {"failed": 40 * 7, "refuted": 50 * 3},
    "memberlist_udp_sent": 1001,
    "memberlist_udp_received": 1002,
    "gossip_refused_total": {
        "broken datagram": 101,
        "broken message": 102,
        "replay": 103,
        "wrong label": 104,
        "datagram over the share": 105,
        "ping over the limit": 106,
        "answer to a stranger": 107,
        "stream over the limit": 108 + 109,
        "impossible destination": 110,
    },
    "gossip_event_loop_delay_seconds": 0.75,
    "gossip_log_lines_dropped_total": 111,
    "gossip_reload_rejected": 0,
}
"""The metrics after `eventful_node`, `count_effects` and `count_traffic`."""


def eventful_node(now: float):
    rig = Rig(members=names(49))
    for rig.now, failed in (
        (now - RECENT_DEPARTURE - 1, names(3)),
        (now - RECENT_DEPARTURE / 2, names(12, 4)),
    ):
        for name in failed:
            rig.fail(name)
    for name in names(7, 9):
        rig.retag(name)  # it returns
    for name in names(9, 16):
        rig.leave(name)
    rig.say(*(LeaveIntent(5, name) for name in names(2, 25)))
    phases = [phase for phase, count in HOLDS.items() for _ in range(count)]
    for name, phase in zip(names(len(phases), 27), phases, strict=True):
        rig.retag(name, **with_holds({}, [hold(phase)]))
    for name in names(4, 27):
        rig.suspect(name, 2)
    rig.say(*(UserEvent(1, name, b"", False) for name in names(12)))
    rig.say(*(query(1, number) for number in range(13)))
    rig.node.swim.health.score, rig.node.swim.rejected = 6, 102
    return rig


def count_effects(metrics: Metrics, rig: Rig) -> None:
    member = rig.member("n1")
    for effect, count in (
        (effects.MemberJoined(member), 41),
        (effects.MemberUpdated(member), 42),
        (effects.MemberFailed(member, Evidence(suspected_at=3)), 40),
        (effects.MemberFailed(member), 3),
        (effects.MemberLeft(member), 44),
        (effects.MemberSuspected(member, "n2"), 45),
        (effects.SuspicionConfirmed(member, Evidence(suspected_at=1)), 46),
        (rig.emitted(effects.UserEventReceived)[0], 47),
        (rig.emitted(effects.QueryReceived)[0], 48),
        (effects.MemberReaped(member), 49),
        (effects.SuspicionRefuted(member, Evidence(suspected_at=7)), 50),
    ):
        metrics.observe([effect] * count, 10)


def count_traffic(driver) -> None:
    traffic, refusals, admission = driver.transport.traffic, driver.envelope.refusals, driver.admission
    traffic.bytes_sent, traffic.bytes_received = 1001, 1002
    driver.rejected_packets, refusals.replayed, refusals.wrong_label = 101, 103, 104
    admission.dropped, admission.requests_dropped, admission.answers_dropped = 105, 106, 107
    driver.streams.places.refused, driver.streams.places.evicted, driver.misdirected = 108, 109, 110
    driver.symptoms.delays.clear()
    for late, age in ((9.0, DELAY_WINDOW + 1), (0.75, 2), (0.5, 1)):
        driver.symptoms.delays.append(Delay(late, driver.now() - age))


def resident_bytes() -> int:
    return 1024 * int(Path("/proc/self/status").read_text().partition("VmRSS:")[2].split()[0])


@pytest.mark.trio
async def test_agent_metrics_have_their_own_values(monkeypatch):
    async with running("a", HOST, extension=Extension(reload=pytest.fail)) as agent:
        metrics, rig = Metrics(agent, ()), eventful_node(agent.driver.now())
        count_effects(metrics, rig)
        count_traffic(agent.driver)
        # Nothing is awaited here, so the agent never sends a packet to the invented members.
        with logging_to_stderr("json", "ERR") as handler, monkeypatch.context() as patch:
            patch.setattr(agent.driver, "node", rig.node)
            patch.setattr(handler._writer, "dropped", 111)
            cpu_before, found, cpu_after = (
                time.process_time(),
                values(metrics.of_agent()),
                time.process_time(),
            )
        agent.reloader.rejection = "invalid"
        assert values(metrics.of_agent())["gossip_reload_rejected"] == 1
    assert cpu_before - 0.02 <= found.pop("process_cpu_seconds_total") <= cpu_after + 0.02
    in_service = [rig.member(name) for name in ("me", *names(7, 9), *names(25, 25))]
    assert found == AGENT | {
        "gossip_view_checksum": sum(crc32(each.name.encode()) for each in in_service) % 2**32,
        "gossip_build_info": {build(): 1},
        "process_resident_memory_bytes": pytest.approx(resident_bytes(), rel=0.25),
    }
