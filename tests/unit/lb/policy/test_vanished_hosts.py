"""Which signals close the connections to a host."""

import pytest
from msgspec.structs import replace

from lb.policy.decision import Note, Topic
from lb.policy.rules import WaitReason
from lb.policy.traffic.inputs import BackendRules, Membership
from lb.policy.traffic.vanished import VanishedServers
from lb.policy.view import Check, CheckState, ServerName
from tests.unit.lb.queries.harness import DOWN, UP, Balancer


class Site(Balancer):
    """Unless `run` changes an attribute, all signals say that the host a has vanished."""

    def __init__(self):
        super().__init__(2)
        self.servers = VanishedServers()
        self.servers.to_probe(self.views, self.decisions.plan, {}, Membership.of(self.rig.node))
        self.connections, self.may_close, self.status, self.heard_ago = 3, True, "failed", 0
        self.is_silent, self.is_paused, self.kept_as = True, False, None
        self.view, self.connect_timeout, self.other_notes = DOWN, 4, ()
        self.connecting, self.check_interval, self.is_minority = None, 2, False

    def run(self, seconds, **changes):
        """Return the seconds at which connections were closed."""
        vars(self).update(changes)
        self.views[ServerName("web", "a")] = replace(self.view, requests=self.connections)
        decisions = replace(self.decisions.snapshot, is_minority=self.is_minority)
        if self.kept_as:
            decisions = replace(
                decisions, notes=(Note("a", Topic.HELD, self.kept_as, "web"), *self.other_notes)
            )
        else:
            decisions = replace(decisions, plan=decisions.plan.emptied())
        return [second for second in range(seconds) if self._step(decisions)]

    def _step(self, decisions):
        self.rig.now += 1
        heard = self.now - self.heard_ago
        membership = Membership(
            lambda _: self.status == "suspect", lambda _: self.status == "failed", heard, 1
        )
        times = {"connect_timeout": self.connect_timeout, "check_interval": self.check_interval}
        rules = {"web": BackendRules(may_close_streams=self.may_close, **times)}
        probed = self.servers.to_probe(self.views, decisions.plan, rules, membership)
        silent = set(probed if self.is_silent else ())
        paused = set(probed if self.is_paused else ())
        return self.servers.to_close(silent, paused, decisions, membership, self.now, self.connecting)


@pytest.mark.parametrize("kept_as", [None, WaitReason.LAST])
def test_connections_are_closed_once_after_the_keepalive(kept_as):
    assert Site().run(30, kept_as=kept_as) == [21]


@pytest.mark.parametrize(
    "change",
    [
        {"connections": 0},
        {"may_close": False},
        {"status": "alive"},
        {"status": "suspect"},
        {"heard_ago": 5},
        {"is_silent": False},
        {"view": UP},
        {"kept_as": WaitReason.MINORITY},
        {"other_notes": [Note("b", Topic.HELD, WaitReason.LAST, "web")], "kept_as": WaitReason.MINORITY},
    ],
    ids=lambda change: str(change)[:30],
)
def test_nothing_is_closed_with(change):
    assert Site().run(100, **change) == []


@pytest.mark.parametrize("interruption", [{"is_silent": False}, {"heard_ago": 5}], ids=str)
def test_short_faults_do_not_add_up(interruption):
    site = Site()
    assert site.run(15) == site.run(1, **interruption) == site.run(15, is_silent=True, heard_ago=0) == []


def test_a_paused_host_whose_queues_fill_keeps_its_connections_until_it_has_returned():
    site = Site()
    site.run(1, is_paused=True, is_silent=False)
    assert site.run(100, is_paused=False, is_silent=True) == []
    site.run(1, status="alive")
    assert site.run(30, status="failed") == [21]


TIMED_OUT = replace(UP, check=Check(CheckState.UNREACHABLE))


@pytest.mark.parametrize(("passing", "closed_at"), [(4, 21), (60, 75)], ids=["outdated", "gossip is blocked"])
def test_a_passed_health_check_shows_that_the_host_was_there_five_seconds_ago(passing, closed_at):
    site = Site()
    assert site.run(passing, view=UP) == []
    assert site.run(25, view=DOWN) == [closed_at - passing]


def test_a_check_that_passed_before_the_server_was_marked_down_shows_nothing():
    assert Site().run(30, view=replace(DOWN, check=UP.check)) == [21]


@pytest.mark.parametrize(("connect_timeout", "closed_at"), [(4, 21), (12, 23), (30, 41)])
def test_requests_that_are_still_connecting_get_their_timeout(connect_timeout, closed_at):
    site = Site()
    assert site.run(10, view=TIMED_OUT, connect_timeout=connect_timeout) == []
    assert site.run(closed_at, view=DOWN)[:1] == [closed_at - 10]


def test_a_long_connect_timeout_delays_nothing_once_no_request_is_connecting():
    site = Site()
    assert site.run(21, connect_timeout=60) == []
    assert not site.servers.awaits_connects
    assert site.run(5, connecting={ServerName("web", "a")}) == []
    assert site.servers.awaits_connects
    assert site.run(5, connecting={ServerName("web", "b")}) == [0]


RARE_CHECKS = {"view": UP, "kept_as": WaitReason.DISPUTED, "check_interval": 60, "connecting": set()}


def test_probes_overrule_a_rare_health_check():
    assert Site().run(30, **RARE_CHECKS) == [21]


@pytest.mark.parametrize(
    "change",
    [
        {"check_interval": 5},
        {"is_minority": True},
        {"connecting": None},
        {"connecting": {ServerName("web", "a")}},
    ],
    ids=lambda change: str(change)[:30],
)
def test_a_server_that_passes_its_health_check_keeps_its_connections_with(change):
    assert Site().run(100, **RARE_CHECKS | change) == []


def test_a_rare_health_check_decides_again_once_the_server_has_accepted_a_probe():
    site = Site()
    site.run(1, **RARE_CHECKS, is_paused=True, is_silent=False)
    assert site.run(100, is_paused=False, is_silent=True) == []
    assert site.run(30, view=DOWN, kept_as=None) == [15]


def test_a_last_server_in_rotation_waits_for_no_connecting_request():
    assert Site().run(30, view=TIMED_OUT, kept_as=WaitReason.LAST, connect_timeout=30) == [21]


def test_four_probe_intervals_without_a_message_are_no_isolation():
    assert Site().run(30, heard_ago=4) == [21]


def test_an_operators_server_that_takes_the_name_of_a_deleted_server_keeps_its_connections():
    site = Site()
    site.servers.to_probe({}, site.decisions.plan.emptied(), {}, Membership.of(site.rig.node))
    assert site.run(30) == []
