"""Whose queues make a backend count as overloaded."""

import pytest

from lb.policy.traffic.inputs import BackendRules, Eject
from tests.unit.lb.policy.judged_site import Site


def slow_down(site, servers):
    for latency, seconds in (0.3, 2), (4, 5):
        site.latency = dict.fromkeys(servers, latency)
        site.run(seconds)


def test_server_that_fails_quickly_does_not_hide_the_overload_of_its_only_peer():
    site = Site(count=2)
    site.errors = {"a": 1}
    slow_down(site, "b")
    assert set(site.kept) == {"a"}
    assert "web" in site.judge.report.overloaded


@pytest.mark.parametrize(("slow", "is_overloaded"), [("ab", False), ("abc", True)])
def test_overload_needs_queues_on_more_than_half_of_the_servers(slow, is_overloaded):
    site = Site(count=4)
    site.rules = {"web": BackendRules(eject=Eject.NEVER)}
    slow_down(site, slow)
    assert ("web" in site.judge.report.overloaded) is is_overloaded
