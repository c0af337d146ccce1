"""Fast gossip in whole clusters: it is fast, it falls back to ticks under load, and it loses nothing."""

from math import inf
from statistics import median

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberFailed, MemberJoined, MemberLeaving, MemberLeft, MemberUpdated
from gossip.serf.members import MemberStatus
from gossip.sim.host import PauseMode
from gossip.sim.network import Conditions
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from gossip.swim.fast_gossip import QUIET_PERIOD
from tests.unit.sim.harness import Watcher, advance, agree, block, cluster_of, until

FAST = replace(SwimConfig.lan(), push_pull_interval=1e6)
TICKS = replace(FAST, fast_gossip_rate=0)


class Updates(Observer):
    def __init__(self):
        self.at = {}

    def told(self, host, effects, now):
        if any(isinstance(effect, MemberUpdated) for effect in effects):
            self.at[host] = now


def broadcasts(swim, members, loss, count):
    """Yield the seconds that each tag change takes to reach all members, or infinity if it misses one."""
    cluster = cluster_of(members, SerfConfig(swim=swim), seed=0, conditions=Conditions(loss=loss, only="udp"))
    cluster.observers.append(updates := Updates())
    hosts = cluster.up()
    advance(cluster, QUIET_PERIOD)
    for number in range(count):
        advance(cluster, cluster.rng.random() * swim.gossip_interval)
        updates.at.clear()
        began, author, tags = cluster.now, cluster.rng.choice(hosts), {"value": str(number)}
        cluster.command(author, lambda node, now, tags=tags: node.set_tags(tags, now), "tags")
        while any(len(host.node.swim.queue) for host in hosts):
            advance(cluster, swim.gossip_interval)
        yield max(updates.at.get(host, inf) for host in hosts) - began


def quiet_cluster(n, swim=FAST, **options):
    cluster = cluster_of(n, SerfConfig(swim=swim), **options)
    advance(cluster, 2 * QUIET_PERIOD)
    watcher = Watcher()
    cluster.observers.append(watcher)
    return cluster, watcher


def seen_by(watcher, name):
    return [type(effect) for observer, effect in watcher.told_effects if observer == name]


def test_tag_change_reaches_64_members_within_10_ms_despite_loss():
    times = list(broadcasts(FAST, 64, loss=0.05, count=9))
    assert median(times) < 0.01
    assert max(times) < 2 * FAST.gossip_interval


def test_new_member_is_known_to_all_within_10_ms():
    cluster, watcher = quiet_cluster(16)
    cluster.boot(host := cluster.add("new"))
    cluster.join(host, ["n0"])
    advance(cluster, 0.01)
    assert all(MemberJoined in seen_by(watcher, f"n{number}") for number in range(16))


def test_leave_is_known_to_all_before_the_second_half_of_a_tick():
    cluster, _ = quiet_cluster(16)
    cluster.leave(cluster.hosts["n3"])
    advance(cluster, FAST.gossip_interval / 2)
    assert agree(cluster, MemberStatus.LEFT, "n3")


@pytest.mark.parametrize("peers", [3, 32, 33])
def test_leave_intent_arrives_before_the_leave_message_if_only_the_leaving_member_is_fast(peers):
    """Serf reports a member as failed if the two arrive in the other order."""
    cluster, watcher = quiet_cluster(peers, TICKS)
    cluster.config = SerfConfig(swim=replace(FAST, max_recipients=32))
    cluster.boot(host := cluster.add("fast"))
    cluster.make_converged(cluster.up())
    advance(cluster, 2 * QUIET_PERIOD)
    watcher.told_effects.clear()
    cluster.leave(host)
    until(cluster, lambda: agree(cluster, MemberStatus.LEFT, "fast"), within=3)
    in_order = sum(seen_by(watcher, f"n{number}") == [MemberLeaving, MemberLeft] for number in range(peers))
    assert in_order == peers if peers <= 32 else in_order >= 0.9 * peers


def datagrams_under_ten_events_a_second(swim):
    cluster, _ = quiet_cluster(8, swim)
    for number in range(100):
        if number == 20:
            cluster.driver.packets = 0
        host = cluster.hosts[f"n{number % 8}"]
        cluster.command(host, lambda node, now: node.user_event("e", b"", coalesce=False, now=now), "event")
        advance(cluster, 0.1)
    return cluster.driver.packets


def test_steady_stream_of_events_costs_one_more_datagram_per_event_and_peer_than_with_ticks():
    direct = 80 * 7
    with_ticks = datagrams_under_ten_events_a_second(TICKS)
    assert datagrams_under_ten_events_a_second(FAST) <= 1.02 * with_ticks + direct


def test_each_of_ten_changes_a_second_reaches_all_members_within_2_ms():
    cluster, _ = quiet_cluster(16)
    for number in range(30):
        tags = {"step": str(number)}
        cluster.command(cluster.hosts["n0"], lambda node, now, tags=tags: node.set_tags(tags, now), "tags")
        advance(cluster, 0.002)
        assert all(host.node.member("n0").tags == tags for host in cluster.up())
        advance(cluster, 0.098)


def datagrams_of_a_mass_start(swim):
    cluster = cluster_of(24, SerfConfig(swim=swim), agreed=False)
    advance(cluster, 3.0)
    assert all(host.node.count_alive() == 24 for host in cluster.up())
    return cluster.driver.packets


def test_mass_start_costs_no_more_datagrams_than_with_ticks():
    assert datagrams_of_a_mass_start(FAST) <= 1.02 * datagrams_of_a_mass_start(TICKS)


def test_ticks_deliver_a_broadcast_whose_first_round_is_lost():
    cluster, _ = quiet_cluster(8)
    block(cluster, ["n0"], cluster.hosts)
    cluster.command(cluster.hosts["n0"], lambda node, now: node.set_tags({"a": "b"}, now), "tags")
    advance(cluster, FAST.gossip_interval / 2)
    cluster.network.lift_all()
    until(cluster, lambda: all(host.node.member("n0").tags for host in cluster.up()), within=1)


@pytest.mark.parametrize(
    ("members", "count"),
    [(3, 300), (8, 100), *(pytest.param(size, 3000, marks=pytest.mark.soak) for size in (3, 8, 32))],
)
def test_no_more_broadcasts_miss_a_member_than_with_ticks(members, count):
    def missed(swim):
        without_probes = replace(swim, probe_interval=1e6)  # this much loss would make members fail
        return sum(seconds == inf for seconds in broadcasts(without_probes, members, 0.5, count))

    assert missed(FAST) <= missed(TICKS)


def false_failures(swim, seed):
    """Count the reported failures of live members, at 30% loss and with a member that pauses repeatedly."""
    cluster, watcher = quiet_cluster(12, swim, seed=seed, conditions=Conditions(loss=0.3))
    for pause in (2.0, 3.0, 4.0):
        cluster.stall(cluster.hosts["n1"], PauseMode.ALL)
        advance(cluster, pause)
        cluster.resume(cluster.hosts["n1"])
        advance(cluster, 6.0)
    return sum(isinstance(effect, MemberFailed) for _, effect in watcher.told_effects)


@pytest.mark.soak
def test_no_more_live_members_are_declared_dead_than_with_ticks():
    """Fewer than a tenth of the seeds have a false failure, so a small sample would compare only luck."""
    fast, ticks = (sum(false_failures(swim, seed) for seed in range(200)) for swim in (FAST, TICKS))
    assert fast <= ticks
