"""A deploy hears every cause that keeps its server out, and why the load balancer applies no changes."""

import pytest

from gossip.drain.hold_query import Question, Verdict
from gossip.drain.holds import Kind, Phase
from lb.policy.health import Health
from lb.policy.rotation import Cause
from lb.policy.view import Check
from tests.unit.lb.queries.harness import DRAINED, Balancer

HOST_DRAIN = "'gossip drain' has drained it; run 'gossip undrain --service web' on its host"
OPERATOR = "an operator has drained it; run 'gossip-lb undrain a' on a load balancer"
HUNG = "it does not respond to requests; check its host"


@pytest.mark.parametrize(
    ("is_drained_by_host", "reported", "verdict", "reasons"),
    [
        (True, [], Verdict.PENDING, [HOST_DRAIN]),
        (True, [Cause.OPERATOR_DRAIN], Verdict.PENDING, [HOST_DRAIN, OPERATOR]),
        (False, [Cause.OPERATOR_DRAIN, Cause.UNRESPONSIVE], Verdict.UNHEALTHY, [HUNG, OPERATOR]),
    ],
)
def test_the_report_names_every_cause(is_drained_by_host, reported, verdict, reasons):
    balancer = Balancer()
    if is_drained_by_host:
        balancer.hold("a", Phase.RUNNING, kind=Kind.DRAIN)
    for cause in reported:
        balancer.exclude(cause, "a")
    balancer.show("a", DRAINED)
    report = balancer.ask("a", Question.USE)
    assert (report.verdict, report.reason) == (verdict, "; also, ".join(reasons))


def test_a_pending_report_names_a_configuration_that_cannot_be_applied():
    balancer = Balancer()
    balancer.views.clear()
    report = balancer.ask("a", Question.USE, fault="cannot render haproxy.cfg: x")
    assert report.verdict is Verdict.PENDING
    assert report.reason.endswith(":80 yet; cannot render haproxy.cfg: x")


def test_a_drain_in_the_proxy_is_told_apart_from_an_operators_drain():
    balancer = Balancer()
    balancer.show("a", DRAINED, is_manual=True, check=Check(), health=Health.UNCHECKED)
    report = balancer.ask("a", Question.USE)
    assert (report.verdict, report.reason) == (Verdict.WITHHELD, "an operator has drained it in the proxy")


def test_a_backend_that_the_proxy_does_not_have_yet_has_no_check_headers():
    balancer = Balancer()
    balancer.views.clear()
    report = balancer.ask("a", Question.SERVERS)
    assert (report.verdict, report.check_headers) == (Verdict.YES, ())
