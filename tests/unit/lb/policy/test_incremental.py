"""A decision or a plan that skips the unchanged servers equals the one that looks at all servers."""

from hashlib import sha256
from itertools import chain

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict, replace

from gossip.serf.effects import MemberJoined, MemberReaped
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.observations import events_to_keep
from lb.policy.plan import PlanConfig, Planner, Registration, make_plan
from lb.policy.server_index import ServerIndex
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, registration, reported
from tests.unit.lb.policy.reconciler_harness import BACKEND, CLAIM, node, reconciler

HOST = "10.0.0.1"
BACKENDS = ("api", "web")
MEMBERS = ("a", "b", "c", "d", "e f")
KEYS = [(member, backend, "") for member in MEMBERS for backend in BACKENDS]

members = st.sampled_from(MEMBERS)
ports = st.integers(1, 5)
servers = st.builds(
    Registration, st.sampled_from(BACKENDS), members, st.just(HOST), ports, st.sampled_from((0, 100)),
    share=st.sampled_from((0.0, 0.0, 5.0)),
)  # fmt: skip
server_lists = st.lists(servers, unique_by=lambda server: server.key, max_size=8)
observations = st.builds(
    lambda member, status, services: MemberObservation(
        member, status, tuple(Registration(name, member, HOST, port, 100) for name, port in services.items())
    ),
    members,
    st.sampled_from((ALIVE, ALIVE, ALIVE, LEAVING, LEFT, FAILED)),
    st.dictionaries(st.sampled_from(BACKENDS), ports),
)
inputs = st.builds(
    PolicyInputs,
    suspects=st.frozensets(members, max_size=1),
    probe_interval=st.just(1.0),
    last_heard=st.just(1e6),
    others_alive=st.just(3),
    successors=st.dictionaries(st.tuples(members, st.just(HOST)), members, max_size=1),
    healths=st.sampled_from([dict.fromkeys(KEYS, health) for health in Health]),
    answering=st.frozensets(st.tuples(st.just(HOST), ports), max_size=2),
    reported=st.builds(
        reported,
        st.dictionaries(members, st.just(1), max_size=1),
        st.frozensets(st.sampled_from(KEYS), max_size=1),
    ),
)
steps = st.tuples(st.lists(observations, max_size=4), inputs, st.sampled_from((0.1, 0.6, 6.0, 40.0)))


class ExhaustiveIndex(ServerIndex):
    """Makes a `ServerSet` look at every server, and keeps no result."""

    @property
    def unsteady(self):
        return list(self._servers.values())

    def in_question(self, _inputs):
        return set(self._servers.values())

    def lines(self):
        yield sorted(server.line for server in self._servers.values() if server.line)


def outcome(servers, observed, known, now):
    servers.observe(observed, now)
    needs_health = servers.needs_health(known)
    decision = servers.handle_timeout(known, now)
    status = servers.state(known, now), servers.notes(known, now), servers.kept, servers.full
    return needs_health, decision, status, servers.last_servers, servers.moves, servers.next_deadline()


@given(server_lists, st.lists(steps, min_size=4, max_size=10), st.integers(1, 2), st.integers(2, 5))
def test_decisions_do_not_depend_on_the_skipped_servers(restored, history, minimum, maximum):
    config = SettleConfig(min_backends=minimum, max_servers=maximum)
    indexed, exhaustive = ServerSet(config), ServerSet(config)
    exhaustive._servers = ExhaustiveIndex()
    now = 0.0
    for each in (indexed, exhaustive):
        each.seed(restored, now)
    for observed, known, seconds in history:
        now += seconds
        assert outcome(indexed, observed, known, now) == outcome(exhaustive, observed, known, now)


def single_changes(registrations):
    """Yield `registrations`, and then change one field of the first server at a time."""
    yield registrations
    if registrations:
        first, *others = registrations
        changed = Registration(first.backend, "z", "10.0.0.2", 9, 7, "9", 25.0, has_invalid_weight=True)
        for field, value in asdict(changed).items():
            first = replace(first, **{field: value})
            yield [first, *others]


@given(st.lists(server_lists, max_size=4))
def test_plan_does_not_depend_on_earlier_plans(history):
    config = PlanConfig(backends=BACKENDS, reserved_names=frozenset("c"), max_servers_per_backend=3)
    planner, before = Planner(config), make_plan((), config).plan
    for registrations in chain.from_iterable(map(single_changes, history)):
        planned = planner.plan(registrations)
        assert planned == make_plan(registrations, config)
        plan = planned.plan
        assert plan.without(before) == [server for server in plan.servers if server not in before.servers]
        assert plan.select([*KEYS, *(each.key for each in registrations), ("a", "unknown", "")]) == frozenset(
            plan.servers
        )
        lines = [f"{s.backend} {s.name} {s.address} {s.id} {s.weight}" for s in plan.servers]
        assert plan.digest == sha256("\n".join(["backend api", "backend web", *lines]).encode()).hexdigest()
        before = plan


def test_decision_about_a_new_server_looks_at_no_other_server():
    lb = Balancer(*(f"web-{number}" for number in range(1, 50)))
    assert lb.set.workload(lb.inputs) == 0
    lb.set.observe([MemberObservation("web-50", ALIVE, (registration("web-50"),))], lb.now)
    assert lb.set.workload(lb.inputs) == 1


def test_restored_server_replaces_one_with_the_same_key():
    servers = ServerSet(SettleConfig())
    servers.seed([registration("web-1"), registration("web-1", 81)], 0.0)
    assert servers.lines == (registration("web-1", 81),)


def test_settings_that_change_during_an_evaluation_apply_to_its_plan():
    lb = reconciler()
    lb.start_from([CLAIM], 0.0)
    lb.begin(node(**BACKEND), 0.0)
    before = lb.plan
    evaluation = lb.prepare({}, 1.0).evaluate()
    assert lb.plan is before
    lb.reconfigure(PlanConfig(backends=BACKENDS))
    step = lb.commit(evaluation)
    assert [backend.name for backend in step.after.backends] == ["api", "web"]
    assert [server.member for server in step.after.servers] == ["lb-1", "web-1"]


def test_kept_event_shows_its_member_as_it_was():
    member = node(**BACKEND).members()[0]
    reaped = MemberReaped(member)
    joined, other = events_to_keep([MemberJoined(member), object(), reaped])
    member.become(LEFT, 1.0)
    assert (joined.member.status, joined.member.tags, other) == (ALIVE, BACKEND, reaped)
