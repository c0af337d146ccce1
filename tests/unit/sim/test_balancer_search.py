"""The members quickly find the replacement of their last load balancer, at a bounded rate of attempts."""

from collections import Counter

import pytest

from gossip.serf.balancer_search import ROUND_INTERVAL, SEARCH_PERIOD, SEARCHERS
from gossip.serf.config import SerfConfig
from gossip.serf.effects import ContactSeed, MemberSuspected, ResolveSeeds
from gossip.serf.join import MAX_SEARCHES
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import advance, statuses, until

BALANCER = {"role": "lb"}
MEAN_RATE = SEARCHERS / ROUND_INTERVAL


class Attempts(Observer):
    """Counts the lookups of seeds and the contacts with them, by the second in which they begin."""

    def __init__(self):
        self.lookups, self.contacts = Counter(), Counter()
        self.has_suspicion = False

    def told(self, host, effects, now):
        self.lookups[int(now)] += sum(isinstance(effect, ResolveSeeds) for effect in effects)
        self.contacts[int(now)] += sum(isinstance(effect, ContactSeed) for effect in effects)
        self.has_suspicion |= any(isinstance(effect, MemberSuspected) for effect in effects)


def site(members, seed=1, balancers=("lb",), kind="configured", names=()):
    """Return a converged cluster whose members have the seed ``lb``, and its observer."""
    cluster, attempts = Cluster(seed, SerfConfig(swim=SwimConfig.lan())), Attempts()
    cluster.observers.append(attempts)
    hosts = [cluster.add(name, tags=BALANCER) for name in balancers]
    hosts += [cluster.add(f"web-{number}") for number in range(members)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    for host in hosts[len(balancers) :]:
        host.node.remember_seeds(["lb"], kind, names)
    advance(cluster, 1.0)
    return cluster, attempts


def leave(cluster, name="lb"):
    cluster.leave(cluster.hosts[name])
    until(cluster, lambda: cluster.hosts[name].node is None, within=20.0)


def replace_balancer(cluster):
    """Start a load balancer that knows nobody, under a new name at the old address."""
    new = cluster.add("new", tags=BALANCER, address=cluster.hosts["lb"].address)
    cluster.boot(new)
    return new


def knows_servers(cluster, members):
    known = statuses(cluster, "new")
    return all(known.get(f"web-{number}") is MemberStatus.ALIVE for number in range(members))


@pytest.mark.parametrize("members", [1, 3, 20])
@pytest.mark.parametrize("gap", [0.0, 3.0, 30.0])
def test_replacement_knows_all_servers_within_a_second(members, gap):
    for seed in range(3):
        cluster, _ = site(members, seed)
        leave(cluster)
        advance(cluster, gap)
        replace_balancer(cluster)
        until(cluster, lambda: knows_servers(cluster, members), within=1.0)  # noqa: B023


@pytest.mark.parametrize("members", [1, 3])
def test_replacement_of_a_killed_balancer_is_found_before_the_failure_is_confirmed(members):
    for seed in range(5):
        cluster, attempts = site(members, seed)
        cluster.crash(cluster.hosts["lb"])
        replace_balancer(cluster)
        until(cluster, lambda: attempts.has_suspicion, within=10.0)  # noqa: B023
        until(cluster, lambda: knows_servers(cluster, members), within=0.6)  # noqa: B023


def test_search_goes_on_after_the_failure_of_a_killed_balancer_is_confirmed():
    cluster, _ = site(3)
    cluster.crash(cluster.hosts["lb"])
    until(cluster, lambda: statuses(cluster, "web-0")["lb"] is MemberStatus.FAILED, within=30.0)
    advance(cluster, 30.0)
    replace_balancer(cluster)
    until(cluster, lambda: knows_servers(cluster, 3), within=1.0)


def test_connections_that_hang_do_not_delay_the_search_and_are_limited():
    cluster, attempts = site(1)
    leave(cluster)
    cluster.hosts["lb"].is_off = True
    before = attempts.contacts.total()
    advance(cluster, 3.0)
    assert attempts.contacts.total() - before >= 2 / ROUND_INTERVAL
    advance(cluster, 5.0)  # less than the timeout of a connection
    assert attempts.contacts.total() - before <= MAX_SEARCHES


@pytest.mark.parametrize("members", [30, pytest.param(1000, marks=pytest.mark.system)])
def test_rate_of_attempts_does_not_grow_with_the_cluster(members):
    cluster, attempts = site(members)
    leave(cluster)
    start = int(cluster.now) + 1
    cluster.run(start + 10)
    rates = [attempts.contacts[second] for second in range(start, start + 10)]
    assert MEAN_RATE / 2 < sum(rates) / len(rates) < 1.5 * MEAN_RATE
    assert max(attempts.contacts.values()) < 3 * MEAN_RATE


def lookups_in(cluster, attempts, seconds):
    before = attempts.lookups.total()
    advance(cluster, seconds)
    return attempts.lookups.total() - before


def test_search_ends_after_its_period():
    cluster, attempts = site(3)
    leave(cluster)
    advance(cluster, SEARCH_PERIOD)
    assert lookups_in(cluster, attempts, 20) < 20


def test_search_ends_when_a_balancer_is_back():
    cluster, attempts = site(3)
    leave(cluster)
    replace_balancer(cluster)
    advance(cluster, 5.0)
    assert lookups_in(cluster, attempts, 20) < 20


@pytest.mark.parametrize(("balancers", "gone"), [(("lb", "other"), "lb"), ((), "web-0")])
def test_only_the_last_balancer_is_searched_for(balancers, gone):
    cluster, attempts = site(3, balancers=balancers)
    leave(cluster, gone)
    assert lookups_in(cluster, attempts, 20) < 30


@pytest.mark.parametrize(("kind", "names"), [("one-off", ["lb"]), ("cached", [])])
def test_search_does_not_merge_with_another_site_at_the_address_of_a_seed(kind, names):
    cluster, _ = site(3, kind=kind, names=names)
    leave(cluster)
    other = replace_balancer(cluster)
    advance(cluster, SEARCH_PERIOD)
    assert other.node.count_alive() == 1
