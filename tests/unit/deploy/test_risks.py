"""A warning about a risk names the load balancers that may still send requests."""

import pytest

from gossip.deploy.host import Risk
from gossip.drain.hold_query import Question, Report, Verdict
from tests.unit.deploy.virtual_host import YES, VirtualHost


@pytest.mark.parametrize(
    ("verdict", "risks"),
    [
        (Verdict.ONLY, [(Risk.LAST_SERVER, "lb"), (Risk.LAST_SERVER, "drained")]),
        (Verdict.BUSY, [(Risk.OPEN_REQUESTS, "lb")]),
    ],
)
def test_drain_announces_each_risk_for_its_load_balancer(verdict, risks):
    host, warnings = VirtualHost(), []
    host.add_balancer("drained")
    host.reports[Question.DRAIN] = {"lb": Report(verdict), "drained": YES}.get
    host.warn = warnings.append
    host.run(drain_timeout=1)
    assert [(warning.risk, *warning.balancers) for warning in warnings] == risks
