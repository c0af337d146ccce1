"""Checks a small cluster at each event, and that all members converge on the truth after the last fault."""

from collections import Counter, defaultdict

from hypothesis import given
from hypothesis import strategies as st

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberFailed, MemberSuspected, UserEventReceived
from gossip.serf.members import MemberStatus
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from gossip.swim.effects import MessageRejected, NameConflict
from tests.unit.properties.member_list import Subscriber
from tests.unit.properties.models import PROFILES, given_choices
from tests.unit.properties.strategies import fewer_examples
from tests.unit.sim.harness import (
    PACKETS_BLOCKED,
    advance,
    agree,
    all_agree,
    block,
    cluster_of,
    statuses,
    until,
)

ALIVE, LEFT, FAILED = MemberStatus.ALIVE, MemberStatus.LEFT, MemberStatus.FAILED
NAMES = ("n0", "n1", "n2", "n3", "n4")
CONFIG = SerfConfig(swim=SwimConfig.local(), reconnect_interval=5.0)
BOUND = 180.0

NAME = st.sampled_from(NAMES)
FAULTS = st.one_of(
    st.tuples(st.just("cut"), NAME, NAME),
    st.tuples(st.just("cut"), NAME, NAME),
    st.tuples(st.just("cut packets"), NAME, NAME),
    st.tuples(st.just("island"), st.frozensets(NAME, max_size=4), NAME),
    st.tuples(st.just("crash"), NAME, NAME),
    st.tuples(st.just("leave"), NAME, NAME),
    st.tuples(st.just("tags"), NAME, NAME),
    st.tuples(st.just("wait"), st.sampled_from([0.1, 1.0, 6.0, 25.0, 60.0]), NAME),
)


class Invariants(Observer):
    """What must hold during a run. Only the members in `troubled` may be suspected."""

    def __init__(self, troubled=()):
        self.troubled = troubled
        self.subscribers = defaultdict(Subscriber)
        self.delivered = Counter()

    def stopped(self, host, now):
        del self.subscribers[host.name]

    def told(self, host, effects, now):
        self.subscribers[host.name].follow(effects)
        if (
            host.node.status is ALIVE
        ):  # in a leave, the driver gives the next input before it reports the events
            self.subscribers[host.name].check(host.node)
        for effect in effects:
            assert not isinstance(effect, MessageRejected | NameConflict)
            if isinstance(effect, MemberSuspected | MemberFailed):
                assert effect.member.name in self.troubled, (
                    f"{host.name} accuses a reachable member at {now:.1f} s"
                )
            if isinstance(effect, UserEventReceived):
                self.delivered[host.name, effect.event.name] += 1


def cluster_from(seed, invariants, config=CONFIG):
    cluster = cluster_of(len(NAMES), config, seed=seed, agreed=False, watched_by=lambda _: [invariants])
    until(cluster, lambda: all_agree(cluster, dict.fromkeys(NAMES, ALIVE)), within=BOUND, step=1.0)
    return cluster


class FaultScenario:
    """A simulated cluster, and the statuses and tags that its members should converge on."""

    def __init__(self, seed: int) -> None:
        self.cluster = cluster_from(seed, Invariants(troubled=NAMES))
        self.truth = dict.fromkeys(NAMES, ALIVE)
        self.tags: dict[str, dict[str, str]] = {name: {} for name in NAMES}

    def inject(self, fault: str, first: object, second: str) -> None:
        match fault, first:
            case "wait", float(seconds):
                advance(self.cluster, seconds)
            case "cut", str(source):
                block(self.cluster, [source], [second])
            case "cut packets", str(source):
                block(self.cluster, [source], [second], conditions=PACKETS_BLOCKED)
            case "island", frozenset(island):
                block(self.cluster, island, set(NAMES) - island, both_ways=True)
            case _, str(name) if self.cluster.hosts[name].node is not None and len(self.cluster.up()) > 2:
                self.apply_to_member(fault, name)
            case _:
                pass

    def apply_to_member(self, fault: str, name: str) -> None:
        host = self.cluster.hosts[name]
        if fault == "crash":
            self.cluster.crash(host)
            self.truth[name] = FAILED
        elif fault == "leave":
            self.cluster.leave(host)
            until(self.cluster, lambda: host.node is None, within=12.0, step=0.5)
            self.truth[name] = LEFT
        else:
            tags = self.tags[name] = {"version": str(self.cluster.now)}
            self.cluster.command(host, lambda node, now: node.set_tags(tags, now), "changes its tags")

    def has_converged(self) -> bool:
        """Return whether every running member has the true status and tags of all members.

        A member that left may appear as failed if no member received its leave.
        """
        nodes = [host.node for host in self.cluster.up()]
        views = [statuses(self.cluster, node.name) for node in nodes]
        heard_of_leave = {name for view in views for name in view if view[name] is LEFT}
        truth = {
            name: status if status is not LEFT or name in heard_of_leave else FAILED
            for name, status in self.truth.items()
        }
        no_suspects = not any(node.suspects() for node in nodes)
        return (
            no_suspects
            and all(view == truth for view in views)
            and all(
                member.tags == self.tags[member.name]
                for node in nodes
                for member in node.members()
                if member.status is ALIVE
            )
        )


@given(st.integers(), st.lists(FAULTS, max_size=10))
def test_all_members_converge_after_the_last_fault(seed, faults):
    scenario = FaultScenario(seed)
    for fault in faults:
        scenario.inject(*fault)
    scenario.cluster.network.lift_all()
    until(scenario.cluster, scenario.has_converged, within=BOUND, step=0.5)
    advance(scenario.cluster, 30.0)
    assert scenario.has_converged()


@fewer_examples
@given(st.integers(), NAME)
def test_crash_is_detected_by_all_within_the_maximum_suspicion_timeout(seed, victim):
    cluster = cluster_from(seed, Invariants(troubled=[victim]))
    advance(cluster, 5.0)
    cluster.crash(cluster.hosts[victim])
    # The victim is probed within two rounds. An unconfirmed suspicion lasts 18 s in this profile.
    took = until(cluster, lambda: agree(cluster, FAILED, victim), within=30.0)
    assert took >= 3.0


@given_choices(30, profile=PROFILES, broken=("one link", "UDP", "nothing"), seed=range(256))
def test_member_that_is_reachable_by_any_path_is_never_suspected(profile, broken, seed):
    cluster = cluster_from(seed, Invariants(), SerfConfig(swim=PROFILES[profile]))
    if broken == "one link":
        block(cluster, ["n0"], ["n1"], both_ways=True)
    elif broken == "UDP":
        block(cluster, NAMES[:2], NAMES[2:], both_ways=True, conditions=PACKETS_BLOCKED)
    advance(cluster, 3 * len(NAMES) * PROFILES[profile].probe_interval)
    assert all_agree(cluster, dict.fromkeys(NAMES, ALIVE))


@given_choices(10, profile=PROFILES, delay=(0.1, 1.0, 10.0), seed=range(256))
def test_event_reaches_each_member_once_although_a_member_restarts(profile, delay, seed):
    invariants = Invariants(troubled=["n1"])
    cluster = cluster_from(seed, invariants, SerfConfig(swim=PROFILES[profile]))
    cluster.command(
        cluster.hosts["n0"],
        lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now),
        "sends",
    )
    advance(cluster, delay)
    cluster.restart(cluster.hosts["n1"], snapshot=True)
    advance(cluster, PROFILES[profile].push_pull_interval)
    assert invariants.delivered == {(name, "deploy"): 1 for name in NAMES}
