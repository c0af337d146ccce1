"""Which signals make the judge probe, drain and release a server on a hung host."""

import pytest
from msgspec.structs import replace

from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.traffic.inputs import Affinity, BackendRules, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.view import Check, CheckState, ServerName
from tests.unit.lb.queries.harness import DOWN, UP, Balancer
from tests.unit.properties.models import given_choices

A, B = ServerName("web", "a"), ServerName("web", "b")
STALLED = replace(UP, requests=2)
TIMED_OUT = replace(DOWN, requests=2, check=Check(CheckState.UNREACHABLE))


class Site(Balancer):
    """Two hosts. Unless `changes` replace an attribute, all signals say that the host a hangs."""

    def __init__(self, a=STALLED, b=UP, **changes):
        super().__init__(2)
        self.judge, self.views = Judge(self.error_rates), {A: a, B: b}
        self.rules, self.suspects, self.unresponsive = BackendRules(), {"a"}, {A}
        self.heard_ago, self.agent_probes = 0.0, True
        vars(self).update(changes)
        self.member_probes = self.server_probes = 0

    @property
    def membership(self):
        of_node = Membership.of(self.rig.node)
        return Membership(self.suspects.__contains__, of_node.has_failed, self.now - self.heard_ago, 1.0)

    def run(self, seconds):
        """Return the servers that are drained as unresponsive after `seconds`."""
        for _ in range(round(seconds / POLL_INTERVAL)):
            self.rig.now += POLL_INTERVAL
            probes = self.judge.observe(
                self.views,
                self.decisions.snapshot,
                dict.fromkeys(("web", "api"), self.rules),
                self.membership,
                self.now,
            )
            self.member_probes += len(probes.members)
            self.server_probes += len(probes.servers)
            silent = {each.full_name for each in probes.servers} & self.unresponsive
            actions = self.judge.decide(
                ProbeResults(set(probes.members if self.agent_probes else ()), silent)
            )
        self.stalled = list(actions.stalled)
        return list(actions.hung)


def test_a_hung_server_is_drained_and_probed_each_second_until_it_responds():
    site = Site()
    assert site.run(0.4) == []
    assert site.run(0.2) == [A]
    site.views[A] = UP
    assert site.run(5) == [A]
    assert site.server_probes in (5, 6)
    site.unresponsive = set()
    assert site.run(1.2) == []


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"a": UP}, id="it has no requests"),
        pytest.param({"suspects": set()}, id="its agent responds"),
        pytest.param({"unresponsive": set()}, id="it responds to the probe"),
        pytest.param({"a": DOWN, "unresponsive": set()}, id="it responds to its check with an error"),
        pytest.param({"heard_ago": 2.0}, id="this host may be cut off"),
        pytest.param({"b": STALLED}, id="the other server is stalled too"),
        pytest.param({"b": replace(UP, check=DOWN.check)}, id="the other server has failed a check"),
        pytest.param({"a": replace(TIMED_OUT, responses=None)}, id="it is in TCP mode"),
    ],
)
def test_a_server_stays_in_rotation_if(change):
    assert Site(**change).run(20) == []


def test_the_agent_must_have_heard_a_member_since_the_stall_began():
    site = Site(heard_ago=1.1)
    assert site.run(1.4) == []
    assert site.run(0.2) == [A]


def test_a_check_that_timed_out_replaces_the_probe_and_the_drain():
    site = Site(a=TIMED_OUT, suspects=set())
    site.fail("a")
    assert site.run(3) == []
    assert site.server_probes == 0


@pytest.mark.parametrize(("affinity", "drained"), [(Affinity.SESSION, [A]), (Affinity.HASH, [])])
def test_only_new_clients_leave_during_a_short_pause(affinity, drained):
    site = Site(rules=BackendRules(affinity=affinity))
    for seconds in (0.6, 7.6):
        assert site.run(seconds) == []
        assert site.stalled == drained
    assert site.run(1.6) == [A]
    assert site.stalled == []


@pytest.mark.parametrize("affinity", [Affinity.SESSION, Affinity.HASH])
@pytest.mark.parametrize("suspects", [set(), {"a"}], ids=["live agent", "dead agent"])
def test_short_pauses_do_not_add_up_although_a_websocket_keeps_the_server_stalled(affinity, suspects):
    site = Site(rules=BackendRules(affinity=affinity))
    for _ in range(3):
        site.suspects, site.unresponsive = suspects, set()
        site.run(10)
        site.suspects, site.unresponsive = {"a"}, {A}
        assert site.run(7) == []


def test_an_idle_server_whose_check_has_timed_out_is_drained_before_it_is_down():
    assert Site(a=replace(UP, check=TIMED_OUT.check)).run(0.6) == [A]


def test_a_hung_server_that_is_removed_is_forgotten():
    site = Site()
    site.run(1)
    del site.views[A]
    assert site.run(0.2) == []


@pytest.mark.parametrize(("agent_probes", "member_probes"), [(True, 4), (False, 48)])
def test_only_probes_that_were_sent_back_off(agent_probes, member_probes):
    site = Site(unresponsive=set(), agent_probes=agent_probes)
    site.run(10)
    assert (site.member_probes, site.server_probes) == (member_probes, 4)


@pytest.mark.parametrize(
    ("a", "suspects", "is_fast"),
    [(UP, set(), False), (STALLED, set(), True), (UP, {"a"}, True), (DOWN, {"a"}, False)],
)
def test_polls_are_fast_while_there_are_requests_or_a_suspect_is_in_rotation(a, suspects, is_fast):
    site = Site(a=a, suspects=suspects, unresponsive=set())
    site.run(1)
    assert site.judge.needs_fast_polls(site.membership) is is_fast


def test_a_working_server_of_another_backend_is_no_substitute():
    site = Site(b=STALLED)
    site.retag("b", {"svc.web": "80", "svc.api": "81"})
    site.wait(10.0)
    site.views[ServerName("api", "b")] = UP
    assert site.run(20) == []


CONTRARY_SIGNALS = {
    "no requests": {"a": UP},
    "its agent responds": {"suspects": set()},
    "it responds to a probe": {"unresponsive": set()},
    "this host hears no member": {"heard_ago": 1.6},
    "the other server is down": {"b": DOWN},
    "the other server is stalled": {"b": STALLED},
}


@given_choices(30, contrary=(*[None] * 4, *CONTRARY_SIGNALS), affinity=Affinity)
def test_server_is_hung_exactly_if_all_signals_agree_and_keeps_sticky_clients_for_a_while(contrary, affinity):
    site = Site(rules=BackendRules(affinity=affinity), **CONTRARY_SIGNALS.get(contrary, {}))
    hung = [] if contrary else [A]
    assert site.run(8) == (hung if affinity is Affinity.NONE else [])
    assert site.stalled == (hung if affinity is Affinity.SESSION else [])
    assert site.run(2.2) == hung
    site.unresponsive = set()
    assert site.run(1.2) == []
