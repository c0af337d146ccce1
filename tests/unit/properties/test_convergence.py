"""Checks that after the last fault, all members of a small cluster converge on the true state in time."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.swim.config import SwimConfig
from tests.unit.properties.strategies import fewer_examples
from tests.unit.sim.harness import (
    PACKETS_BLOCKED,
    Watcher,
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
LONG_ENOUGH = 40.0
"""Seconds for every member to probe every other, and for the longest suspicion (18 s here) to expire."""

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


def cluster_from(seed, **options):
    return cluster_of(len(NAMES), CONFIG, seed=seed, **options)


class FaultScenario:
    """A simulated cluster, and the statuses and tags that its members should converge on."""

    def __init__(self, seed: int) -> None:
        self.cluster = cluster_from(seed)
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
    cluster = cluster_from(seed)
    advance(cluster, 5.0)
    cluster.crash(cluster.hosts[victim])
    # The victim is probed within two rounds. An unconfirmed suspicion lasts 18 s in this profile.
    took = until(cluster, lambda: agree(cluster, FAILED, victim), within=30.0)
    assert took >= 3.0


@fewer_examples
@given(st.integers(), st.booleans())
def test_no_member_is_suspected_without_faults(seed, agreed):
    watcher = Watcher()
    cluster = cluster_from(seed, agreed=agreed, watched_by=lambda _: [watcher])
    advance(cluster, 30.0)
    assert all_agree(cluster, dict.fromkeys(NAMES, ALIVE))
    kinds = {type(effect).__name__ for _, effect in watcher.told_effects}
    assert not kinds & {"MemberSuspected", "MemberFailed", "MessageRejected", "NameConflict"}


@fewer_examples
@given(st.integers(), st.frozensets(NAME))
def test_blocking_only_udp_does_not_mark_members_as_failed(seed, island):
    cluster = cluster_from(seed)
    block(cluster, island, set(NAMES) - island, both_ways=True, conditions=PACKETS_BLOCKED)
    advance(cluster, LONG_ENOUGH)
    assert all_agree(cluster, dict.fromkeys(NAMES, ALIVE))


@fewer_examples
@given(st.integers(), NAME, NAME)
def test_one_broken_link_does_not_mark_members_as_failed(seed, one, other):
    cluster = cluster_from(seed)
    block(cluster, [one], [other], both_ways=True)
    advance(cluster, LONG_ENOUGH)
    assert all_agree(cluster, dict.fromkeys(NAMES, ALIVE))
