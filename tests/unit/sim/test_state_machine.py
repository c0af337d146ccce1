"""A Hypothesis state machine: a small cluster converges after any sequence of commands and faults.

A failing sequence is shrunk and printed as a scenario file for `gossip sim run`.
"""

from hypothesis import note, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from gossip.sim.actions import (
    Crash,
    ForceLeaveMember,
    Heal,
    JoinHosts,
    LeaveCluster,
    Link,
    Partition,
    PauseAgent,
    Restart,
    SendUserEvent,
    SetTags,
)
from gossip.sim.errors import InvariantViolationError
from gossip.sim.network import Conditions
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario, read_scenario
from tests.unit.properties.strategies import fewer_examples
from tests.unit.sim.session import Session

NODES = 4
NAMES = st.sampled_from([f"n{number}" for number in range(NODES)])
MAY_LEAVE = st.sampled_from([f"n{number}" for number in range(1, NODES)])
"""The first seed never leaves, because nodes do not try to reconnect to a member that has left."""
SIDES = st.sampled_from([("n0",), ("n3",), ("n0", "n1"), ("n2", "n3"), ("n0", "n3")])
STEPS = 12


def small_cluster(seed: int, start: str) -> Scenario:
    """Return a scenario of four nodes with short reconnect intervals, which keeps each example short.

    All nodes are in the scenario's `core`, so a node that is down at the end restarts and joins through the
    seeds. Otherwise two groups that only knew each other through a crashed member could never merge.
    """
    return Scenario(
        name="state machine",
        seed=seed,
        nodes=NODES,
        seeds=3,
        profile="local",
        start=start,
        spread=0.5,
        retry_interval=5.0,
        swim={"push_pull_interval": 5.0},
        serf={"reconnect_interval": 5.0},
        core=(f"n0..n{NODES - 1}",),
    )


class ClusterMachine(RuleBasedStateMachine):
    """Executes random actions.

    An example contains either partitions or leaves, never both, because nodes do not try to reconnect to
    members that have left.
    """

    @initialize(
        seed=st.integers(0, 2**16),
        start=st.sampled_from(["agreed", "join"]),
    )
    def begin(self, seed, start):
        self.session = Session(small_cluster(seed, start))
        self.has_partitioned = False
        self.has_left = False

    def perform(self, act):
        try:
            self.session.do(act)
        except InvariantViolationError as broken:
            self.fail(broken)

    def fail(self, broken):
        note(f"save as a file for `gossip sim run`:\n\n{self.session.scenario().text()}")
        raise AssertionError(str(broken)) from broken

    @rule(seconds=st.sampled_from([0.05, 0.5, 2.0, 7.0]))
    def advance(self, seconds):
        try:
            self.session.advance(seconds)
        except InvariantViolationError as broken:
            self.fail(broken)

    @rule(node=NAMES)
    def crash(self, node):
        self.perform(Crash(node=node))

    @rule(node=NAMES)
    def restart(self, node):
        self.perform(Restart(node=node))

    @rule(node=NAMES, to=NAMES)
    def join(self, node, to):
        self.perform(JoinHosts(node=node, to=(to,)))

    @rule(node=NAMES, lasts=st.sampled_from([0.3, 2.0, 9.0]), freeze=st.booleans())
    def pause(self, node, lasts, freeze):
        self.perform(PauseAgent(node=node, lasts=lasts, freeze=freeze))

    @rule(node=NAMES, version=st.integers(0, 3))
    def set_tags(self, node, version):
        self.perform(SetTags(node=node, tags={"version": str(version)}))

    @rule(node=NAMES, payload=st.sampled_from(["a", "b"]))
    def user_event(self, node, payload):
        self.perform(SendUserEvent(node=node, name="deploy", payload=payload))

    @rule(sender=NAMES, receiver=NAMES, loss=st.sampled_from([0.2, 0.8]))
    def drop(self, sender, receiver, loss):
        self.perform(Link(sources=(sender,), targets=(receiver,), conditions=Conditions(loss=loss)))

    @precondition(lambda self: not self.has_left)
    @rule(one=SIDES, one_way=st.booleans())
    def partition(self, one, one_way):
        self.has_partitioned = True
        self.perform(Partition(one=one, one_way=one_way))

    @rule()
    def heal(self):
        self.perform(Heal())

    @precondition(lambda self: not self.has_partitioned)
    @rule(node=MAY_LEAVE, drain=st.sampled_from([0.0, 5.0, 40.0]))
    def leave(self, node, drain):
        self.has_left = True
        self.perform(LeaveCluster(node=node, drain=drain))

    @precondition(lambda self: not self.has_partitioned)
    @rule(node=NAMES, about=MAY_LEAVE, prune=st.booleans())
    def force_leave(self, node, about, prune):
        self.has_left = True
        self.perform(ForceLeaveMember(node=node, about=about, prune=prune))

    def teardown(self):
        if not hasattr(self, "session"):
            return
        try:
            self.session.settle()
        except InvariantViolationError as broken:
            self.fail(broken)


TestClusterMachine = ClusterMachine.TestCase
TestClusterMachine.settings = settings(fewer_examples, stateful_step_count=STEPS)


def test_saved_session_replays_with_the_same_trace():
    session = Session(small_cluster(7, "join"))
    session.advance(2.0)
    session.do(Partition(one=("n3",)))
    session.advance(7.05)
    session.do(Crash(node="n1"))
    session.advance(3.0)
    session.do(Heal())
    session.do(SetTags(node="n0", tags={"a": "b"}))
    session.advance(1.5)
    took = session.settle()
    outcome = ScenarioRun(read_scenario(session.scenario().text())).run()
    assert outcome.digest == session.digest
    assert outcome.settled_after == took
