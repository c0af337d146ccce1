"""A failed deploy and the release that it stops are one finding."""

from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from lb.status.releases import deploy_findings
from tests.unit.lb.queries.harness import DOWN, WEB, Balancer

STOPPED = "web: release v2 is stopped, because it failed on a"
FORCE = "to deploy that release anyway, run: gossip deploy --force --release=v2 -- COMMAND"


def fail_deploy(balancer, host, release):
    hold = Hold(f"x:{release}" if release else "x", Kind.DEPLOY, Phase.FAILED, 1, (Target("web"),))
    balancer.retag(host, with_holds(WEB | ({"rel.web": release} if release else {}), [hold]))


def findings(balancer):
    members = balancer.decisions.snapshot.members.values()
    return [(each.text, each.remedy) for each in deploy_findings(balancer.stopped_releases(), members)]


def test_failed_deploy_is_stated_only_by_the_release_that_it_stops():
    balancer = Balancer()
    fail_deploy(balancer, "a", "v2")
    assert findings(balancer) == [(STOPPED, FORCE)]
    fail_deploy(balancer, "b", "")
    assert findings(balancer) == [(STOPPED, FORCE), ("deploy failed on b", "")]


def test_release_that_fails_after_its_deploy_gets_the_advice_that_no_hold_gives():
    balancer = Balancer(hosts={"a": WEB | {"rel.web": "v2"}})
    assert findings(balancer) == []
    balancer.show("a", DOWN)
    assert findings(balancer) == [(STOPPED, f"deploy another release on a; {FORCE}")]
