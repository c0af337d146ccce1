"""Sticky clients that can wait stay away from a server while its application may be stopping."""

from lb.policy.rules import STOP_TIME
from tests.unit.lb.queries.harness import Balancer


def test_server_stays_closed_to_sticky_clients_until_it_has_had_time_to_stop():
    balancer = Balancer(1, waits={"web": 30.0})
    balancer.retag("a", {})
    assert [server.member for server in balancer.decisions.held(balancer.now).leaving] == ["a"]
    balancer.wait(STOP_TIME)
    assert not balancer.decisions.held(balancer.now).leaving  # its health check must run again
