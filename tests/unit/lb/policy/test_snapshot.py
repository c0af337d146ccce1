"""The snapshot, which all displays read, follows each change at once."""

import pytest

from gossip.serf.members import MemberStatus
from lb.policy.health import Health
from lb.policy.observations import events_to_keep
from lb.policy.plan import PlanConfig
from lb.policy.reconciler import Reconciler
from lb.policy.rotation import Cause
from lb.policy.server_set import ServerSet, SettleConfig
from tests.unit.lb.policy.reconciler_harness import CLAIM, reconciler
from tests.unit.serf.harness import alive, host, rig_of

WEB = {"svc.web": "80"}


class Site:
    """A policy that follows the servers n1 and n2. Each step reads the snapshot, which caches it."""

    def __init__(self):
        self.rig = rig_of("n1", "n2", "n3")
        self.policy = Reconciler(
            ServerSet(SettleConfig(max_servers=2)), PlanConfig(weight_tag="weight"), [].append
        )
        self.policy.begin(self.rig.node, self.rig.now)
        self.rig.retag("n1", **WEB)
        self.rig.retag("n2", **WEB)
        self.decide()
        self.rig.now += 3.0

    def observe(self):
        self.is_due = self.policy.observe(events_to_keep(self.rig.node.effects()), self.rig.now)
        return self.policy.snapshot

    def decide(self):
        healths = {server.key: Health.UP for server in self.observe().plan.servers}
        self.policy.handle_timeout(healths, self.rig.now)
        return self.policy.snapshot


def test_a_member_is_shown_as_it_is_until_it_is_reaped():
    site = Site()
    site.rig.fail("n1", 2)
    member = site.observe().members["n1"]
    assert (member.status, member.changed_at) == (MemberStatus.FAILED, site.rig.now)
    assert site.policy.next_deadline() == site.rig.now
    assert [note.member for note in site.decide().notes] == ["n1"]
    assert site.policy.kept == ("n1",)
    site.rig.node.force_leave("n1", prune=False, now=site.rig.now)
    site.observe()
    site.rig.node.force_leave("n1", prune=True, now=site.rig.now)
    assert "n1" not in site.observe().members


def test_a_suspicion_asks_for_a_decision():
    site = Site()
    site.rig.suspect("n1", 2)
    site.observe()
    assert site.is_due


def test_an_operators_drain_shows_before_the_next_decision_and_needs_no_note():
    site = Site()
    site.policy.exclude(Cause.OPERATOR_DRAIN, [("n1", 5)])
    assert site.policy.snapshot.drained_members == {"n1"}
    snapshot = site.decide()
    assert [member for member, _, _ in snapshot.causes] == ["n1"]
    assert snapshot.notes == ()


def test_a_new_backend_gets_the_servers_that_were_advertised_before():
    site, config = Site(), PlanConfig(backends=("web", "api"))
    site.rig.retag("n3", **{"svc.api": "80"})
    assert site.decide().backends_of("n3") == set()
    site.policy.reconfigure(config)
    assert site.policy.snapshot.config == config
    assert site.decide().backends_of("n3") == {"api"}


def test_a_removed_backend_loses_its_last_server_and_gets_it_back_when_it_returns():
    site, config = Site(), PlanConfig(backends=("web", "api"))
    site.rig.retag("n3", **{"svc.api": "80"})
    site.policy.reconfigure(config)
    site.decide()
    servers = site.policy.plan.servers
    site.policy.reconfigure(PlanConfig())
    assert [backend.name for backend in site.decide().plan.backends] == ["web"]
    site.policy.reconfigure(config)
    assert all(server.backend == "web" for server in site.policy.plan.servers)
    site.rig.now += 2.0
    assert site.decide().plan.servers == servers
    assert any(server.backend == "api" for server in servers)


def test_a_server_without_a_slot_is_counted():
    site = Site()
    site.rig.retag("n3", **WEB)
    assert site.decide().refused() == {"n3": "its backend is full"}
    assert site.policy.full == {"web": 1}


@pytest.mark.parametrize("tags", [{"svc.web": ":80 :0"}, WEB | {"weight": "heavy"}])
def test_an_invalid_server_is_reported_only_while_its_member_is_alive(tags):
    site = Site()
    site.rig.retag("n3", **tags)
    assert "n3" in site.observe().refused()
    assert site.observe().backends_of("n3") == set()
    site.rig.fail("n3", 2)
    assert site.observe().refused() == {}


def test_restored_servers_show_before_the_first_decision():
    policy = reconciler()
    assert not policy.snapshot.plan.servers
    policy.start_from([CLAIM], 0.0)
    assert [server.member for server in policy.snapshot.plan.servers] == list(policy.kept) == [CLAIM.member]
    assert policy.next_deadline() == 0.0


def test_a_suspects_server_is_removed_once_another_agent_has_its_address():
    site = Site()
    site.rig.hear(alive("successor", addr=host("n1")))
    assert len(site.decide().plan.servers) == 2
    site.rig.suspect("n1", 2)
    assert [server.member for server in site.decide().plan.servers] == ["n2"]


def test_a_push_pull_asks_for_a_decision_because_it_may_end_an_isolation():
    site = Site()
    site.observe()
    assert not site.is_due
    site.rig.merge()
    site.observe()
    assert site.is_due
