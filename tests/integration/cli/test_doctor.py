"""The output of ``gossip doctor``. tests/integration/doctor tests the detection of real faults."""

import pytest

from gossip.cli.commands import doctor
from gossip.drain.health_query import HealthLine, Severity
from gossip.ipc.doctor_bodies import Diagnosis, DoctorFinding
from tests.support.agents import OURS, SERF, agents

FINDING = DoctorFinding("error", "udp", "n2", "n1 -> n2", "0 of 3 pings answered", "open UDP port 7946")


def test_a_finding_is_one_line():
    assert doctor._line(FINDING) == (
        "error: udp (n2, n1 -> n2): 0 of 3 pings answered. Remedy: open UDP port 7946."
    )
    assert doctor._line(FINDING._replace(peer="", direction="")).startswith("error: udp: 0 of 3")


def test_summary_counts_findings_and_peers():
    assert doctor._summary(Diagnosis("n1", 2, 3), []) == (
        "healthy: n1 examined 2 of 3 live peers; gossip's own UDP and TCP messages get through"
    )
    assert (
        doctor._summary(Diagnosis("n1", 2, 3, (FINDING,)), []) == "1 finding: n1 examined 2 of 3 live peers"
    )
    assert doctor._summary(Diagnosis("n1", 2, 3, (FINDING,) * 2), []).startswith("2 findings: ")


def test_a_site_whose_requests_fail_is_not_called_healthy():
    failing = [HealthLine(Severity.CRITICAL, "web: 100% of recent requests failed")]
    assert doctor._summary(Diagnosis("n1", 2, 3), failing).startswith("critical: n1 examined")


def test_a_cluster_with_a_notice_is_not_called_healthy():
    assert doctor._summary(Diagnosis("n1", 2, 3, notices=(FINDING,)), []).startswith("warning: n1 examined")


def test_ipc_bodies_round_trip():
    diagnosis = Diagnosis("n1", 2, 3, (FINDING,), notices=(FINDING,))
    assert Diagnosis.from_fields(diagnosis.to_fields()) == diagnosis
    (told,) = doctor._as_json(diagnosis, [])["findings"]
    assert (told["check"], told["peer"], told["direction"]) == ("udp", "n2", "n1 -> n2")


def test_an_agent_alone_is_healthy(tmp_path):
    with agents(tmp_path) as started:
        done = started.start(OURS, "o1").run("doctor")
    *findings, summary = done.stdout.splitlines()
    assert (done.returncode, done.stderr) == (len(findings), "")
    if findings:  # the machine is busy, and the doctor is right to say so
        assert findings[0].startswith("warning: delay: ")
    else:
        assert (
            summary == "healthy: o1 examined 0 of 0 live peers; without a peer, the network was not checked"
        )


@pytest.mark.serf
def test_doctor_reports_that_a_serf_agent_is_unsupported(tmp_path):
    with agents(tmp_path) as started:
        done = started.start(SERF, "s1").run("doctor", client=OURS)
        assert (done.returncode, done.stdout) == (1, "")
        assert "does not support 'doctor'" in done.stderr
