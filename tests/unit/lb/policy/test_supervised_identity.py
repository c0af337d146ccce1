"""A server under ``gossip run`` returns only with its agent, unless its backend needs it."""

import pytest
from msgspec.structs import replace

from gossip.serf.tags import SUPERVISED
from lb.policy.rules import STALE_CHECK_TIME
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.traffic.inputs import BackendRules, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.view import Check, CheckState, ServerName
from tests.unit.lb.queries.harness import DOWN, DRAINED, UP, WEB, Balancer

CONTAINER = WEB | {SUPERVISED: "1"}
HOUR = 3600.0


class Site(Balancer):
    """Hosts of one backend, with a proxy that drains the unverified servers."""

    def __init__(self, names="abc", tags=CONTAINER, **settings):
        super().__init__(0, hosts=dict.fromkeys(names, tags), **settings)
        self.judge, self.unverified = Judge(self.error_rates), ""
        self.poll_once()

    def poll_once(self, after=POLL_INTERVAL, snapshot=None, **views):
        """Return the unverified servers, once the servers have these `views`."""
        self.views |= {ServerName("web", name): view for name, view in views.items()}
        self.rig.now += after
        shown = {
            name: DRAINED if view is UP and name.server in self.unverified else view
            for name, view in self.views.items()
        }
        decisions, membership = snapshot or self.decisions.snapshot, Membership.of(self.rig.node)
        self.judge.observe(shown, decisions, {"web": BackendRules()}, membership, self.now)
        self.unverified = "".join(
            sorted(name.server for name in self.judge.decide(ProbeResults()).unverified)
        )
        return self.unverified

    def restart_without_agent(self, name):
        """Return the unverified servers, once an application listens again at the address of `name`."""
        self.fail(name)
        self.poll_once(**{name: DOWN})
        return self.poll_once(**{name: UP})


@pytest.mark.parametrize("waits", [{}, {"web": 10.0}])
def test_only_the_agent_ends_the_drain(waits):
    site = Site(waits=waits)
    assert site.restart_without_agent("a") == "a"
    assert site.poll_once(HOUR) == "a"
    site.retag("a", CONTAINER)
    assert site.poll_once() == ""


def test_one_check_that_cannot_connect_is_enough():
    site = Site()
    site.fail("a")
    site.poll_once(a=replace(UP, check=Check(CheckState.UNREACHABLE)))
    assert site.poll_once(HOUR, a=UP) == "a"


def test_the_drain_outlasts_the_member_list_entry():
    site = Site()
    site.restart_without_agent("a")
    others = {name: each for name, each in site.decisions.snapshot.members.items() if name != "a"}
    assert site.poll_once(snapshot=replace(site.decisions.snapshot, members=others)) == "a"


def test_applications_on_hosts_restart_one_by_one_while_their_agents_are_stopped():
    site = Site(tags=WEB)
    assert [site.restart_without_agent(name) for name in "abc"] == [""] * 3


@pytest.mark.parametrize("blocked", ["a", "abc"])
@pytest.mark.parametrize("seconds", [STALE_CHECK_TIME + 1, HOUR])
def test_containers_restart_one_by_one_some_time_after_gossip_was_blocked(blocked, seconds):
    site = Site()
    for name in blocked:
        site.fail(name)
    site.poll_once(seconds)
    for name in blocked:
        assert site.poll_once(**{name: DOWN}) == site.poll_once(**{name: UP}) == ""


def test_half_of_the_servers_stay_if_each_restart_blocks_gossip():
    site = Site("abcd")
    assert [site.restart_without_agent(name) for name in "abcd"] == ["a", "ab", "", ""]


def test_the_only_server_is_not_drained():
    assert Site("a").restart_without_agent("a") == ""


def test_min_servers_stay_in_rotation():
    assert Site(min_backends=3).restart_without_agent("a") == ""


def test_the_drain_pauses_while_no_other_server_works():
    site = Site("ab")
    site.restart_without_agent("a")
    assert site.poll_once(b=DOWN) == ""
    assert site.poll_once(HOUR) == ""
    assert site.poll_once(b=UP) == "a"
