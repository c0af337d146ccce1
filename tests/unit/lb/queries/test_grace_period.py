"""A member may stop a server only after the grace period of its page cookie."""

from gossip.drain import protocol
from gossip.drain.hold_query import Verdict
from gossip.drain.holds import Phase
from lb.queries.drain_progress import IDLE_POLLS, PAGES_LOADING
from tests.unit.lb.policy.harness import PAGES, leave
from tests.unit.lb.queries.harness import DRAINED, MAINTENANCE, Balancer


def test_deploy_waits_although_the_server_is_idle():
    balancer = Balancer(**PAGES)
    balancer.hold("a", Phase.DRAINING)
    balancer.show("a", DRAINED)
    report = balancer.drain("a")
    assert (report.verdict, report.reason) == (Verdict.BUSY, PAGES_LOADING)
    balancer.wait(5.0)
    balancer.show("a", MAINTENANCE, responses=9)
    assert balancer.drain("a").verdict is Verdict.YES


def test_leaving_member_gets_one_response_directly_after_the_grace_period():
    balancer = Balancer(**PAGES)
    leave(balancer)
    balancer.send("a", protocol.DRAIN, b"", timeout=protocol.QUERY_TIMEOUT)
    for _ in range(20):
        balancer.show("a", DRAINED)
        assert balancer.poll(IDLE_POLLS) == []
        balancer.wait(0.25)
    balancer.show("a", MAINTENANCE)
    assert balancer.poll(IDLE_POLLS) == [protocol.DRAINED]
