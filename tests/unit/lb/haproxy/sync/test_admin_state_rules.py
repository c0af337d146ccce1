"""Who gave a server its state, and which states have to change: a worker in which anything may happen."""

from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from msgspec.structs import replace

from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.sync.admin_state_rules import initial_states, interrupted, notable_states, required_commands
from lb.haproxy.sync.worker_record import WorkerRecord
from lb.policy.view import ServerName
from tests.unit.lb.haproxy.api.server_rows import row, worker

A, B, C = NAMES = tuple(ServerName("web", name) for name in "abc")
READY, DRAIN, MAINT = AdminState.READY, AdminState.DRAIN, AdminState.MAINT
states = st.dictionaries(st.sampled_from(NAMES), st.sampled_from([*AdminState, None]))
some = st.sets(st.sampled_from(NAMES))
records = st.builds(
    WorkerRecord,
    drained=some.map(tuple),
    retired=some.map(tuple),
    in_transition=some.map(tuple),
    manual=st.dictionaries(st.sampled_from(NAMES), st.sampled_from([DRAIN, MAINT])).map(
        lambda given: tuple(given.items())
    ),
)


def test_our_drains_end_and_an_operators_stay():
    record = WorkerRecord(drained=(A,))
    commands, known = required_commands(record, {A: DRAIN, B: DRAIN, C: MAINT}, (), ())
    assert commands == {A: READY}
    assert known.manual == ((B, DRAIN), (C, MAINT))
    assert known.drained == (A,), "until it was seen to be ready"
    assert required_commands(known, {A: READY, B: DRAIN, C: MAINT}, (), ())[1].drained == ()


def test_an_operators_state_is_set_again_only_where_it_may_be_forgotten():
    record = WorkerRecord(manual=((A, MAINT),))
    assert required_commands(record, {A: READY}, (), appeared={A}) == ({A: MAINT}, record)
    assert required_commands(record, {A: READY}, (), appeared=()) == ({}, WorkerRecord())
    assert required_commands(record, {}, {A}, appeared=()) == ({}, record), "and comes before ours"


def test_maintenance_from_an_interrupted_deletion_ends_when_the_server_returns():
    commands, record = required_commands(WorkerRecord(retired=(A,), in_transition=(A,)), {A: MAINT}, (), ())
    assert commands == {}
    commands, record = required_commands(replace(record, retired=()), {A: MAINT}, (), ())
    assert (commands, record.manual) == ({A: READY}, ())
    assert required_commands(record, {A: READY}, (), ())[1] == WorkerRecord()


def test_a_server_that_is_disabled_in_the_file_gets_no_command():
    assert required_commands(WorkerRecord(), {A: None}, {A}, ()) == ({}, WorkerRecord())


@given(records, states, some, some)
def test_nothing_is_left_to_do_once_the_commands_are_executed(record, seen, wanted, back):
    commands, known = required_commands(record, seen, wanted, back)
    later, same = required_commands(known, seen | commands, wanted, back)
    assert later == {}
    assert dict(same.manual) == dict(known.manual)
    for name, state in (seen | commands).items():
        is_manual = name in dict(known.manual) or (name in record.retired and state is MAINT)
        if state is not None and not is_manual and state is not READY and name not in record.retired:
            assert name in wanted
            assert name in known.drained


@given(records, states, some, some)
def test_a_wanted_server_takes_no_new_requests(record, seen, wanted, back):
    commands, _ = required_commands(record, seen, wanted, back)
    assert all((seen | commands)[name] is not READY for name in wanted & seen.keys())


class AdminStateMachine(RuleBasedStateMachine):
    """A worker, and a program that may die at any time; no operator sets anything."""

    def __init__(self):
        super().__init__()
        self.record, self.wanted, self.present = WorkerRecord(), set(), set()
        self.worker, self.is_new = {}, False

    @rule(names=some)
    def want(self, names):
        self.wanted = names

    @rule()
    def look(self):
        back = self.worker.keys() if self.is_new else self.worker.keys() - self.present
        commands, self.record = required_commands(self.record, self.worker, self.wanted, back)
        self.worker |= commands
        if not commands:
            self.present, self.is_new = set(self.worker), False

    @rule(names=some, later=some)
    def add(self, names, later):
        states, self.record = initial_states(self.record, self.wanted, self.present)
        self.wanted = later
        self.worker |= {name: states.get(name, READY) for name in names - self.worker.keys()}

    @rule(names=some)
    def remove(self, names):
        self.worker = {name: state for name, state in self.worker.items() if name not in names}

    @rule(names=some, later=some)
    def reload(self, names, later):
        states, self.record = initial_states(self.record, self.wanted, self.present)
        self.wanted = later
        self.look()  # at the old worker, which still answers
        self.worker = {name: self.worker.get(name, states.get(name, READY)) for name in names}
        self.is_new = True

    @rule()
    def reload_by_somebody(self):
        self.worker = dict.fromkeys(self.worker, READY)
        self.is_new = True

    @rule()
    def die(self):
        self.present, self.wanted = set(self.worker), set()

    @invariant()
    def our_drains_never_count_as_an_operators(self):
        assert self.record.manual == ()


TestOurDrains = AdminStateMachine.TestCase


def test_our_maintenance_ends_with_its_hold_and_an_operators_stays():
    commands, record = required_commands(WorkerRecord(), {A: READY, B: MAINT}, {A, B}, (), {A, B})
    assert (commands, record.disabled, record.manual) == ({A: MAINT}, (A,), ((B, MAINT),))
    commands, record = required_commands(record, {A: MAINT, B: MAINT}, (), ())
    assert (commands, record.disabled) == ({A: READY}, (A,)), "until it was seen to be ready"
    commands, record = required_commands(record, {A: READY, B: MAINT}, (), ())
    assert (commands, record.disabled, record.manual) == ({}, (), ((B, MAINT),))


@given(st.lists(st.tuples(some, some, st.booleans()), max_size=6))
def test_a_state_for_a_hold_never_becomes_an_operators_even_if_commands_are_lost(steps):
    record, observed = WorkerRecord(), dict.fromkeys(NAMES, READY)
    for drained, disabled, is_lost in (*steps, (set(), set(), False)):
        commands, record = required_commands(record, observed, drained | disabled, (), disabled)
        assert record.manual == ()
        if not is_lost:
            observed |= commands
            assert observed == {
                n: MAINT if n in disabled else DRAIN if n in drained else READY for n in NAMES
            }


def test_only_servers_that_are_ready_and_unrecorded_need_no_decision():
    table = worker(row("a", "::1", 1), row("b", "::1", 2, admin=8), row("c", "::1", 3))
    assert notable_states(WorkerRecord(), table, ()) == {B: DRAIN}
    for field, entry in (("drained", A), ("disabled", A), ("retired", A), ("manual", (A, MAINT))):
        record = WorkerRecord(**{field: (entry,)})
        assert notable_states(record, table, {C, ServerName("web", "absent")}) == {
            A: READY,
            B: DRAIN,
            C: READY,
        }


def test_only_a_wanted_server_in_maintenance_was_interrupted():
    record = WorkerRecord(in_transition=NAMES, retired=(C,))
    assert interrupted(record, {A: MAINT, B: DRAIN, C: MAINT}) == [A]


def test_an_operators_state_is_set_again_after_an_interrupted_addition():
    record = WorkerRecord(in_transition=(A,), manual=((A, DRAIN),))
    assert required_commands(record, {A: MAINT}, (), ()) == ({A: DRAIN}, record)


def test_a_new_server_starts_with_its_operators_state_or_else_with_our_drain():
    record = WorkerRecord(manual=((A, MAINT), (B, MAINT)))
    states, after = initial_states(record, to_drain=(A, C), present=(B,))
    assert (states, after) == ({A: MAINT, C: DRAIN}, replace(record, drained=(C,)))


def test_an_operators_drain_right_after_a_hold_is_kept():
    _, record = required_commands(WorkerRecord(drained=(A,), disabled=(A,)), {A: READY}, (), ())
    commands, record = required_commands(record, {A: DRAIN}, (), ())
    assert commands == {}
    assert record.manual == ((A, DRAIN),)


def test_a_removed_server_is_drained_and_keeps_an_operators_state_for_its_return():
    before = WorkerRecord(retired=(A,), manual=((A, MAINT),))
    commands, after = required_commands(before, {A: READY}, to_drain=(), appeared=[A])
    assert commands == {A: DRAIN}
    assert after.manual == before.manual


def test_current_and_ended_drains_of_absent_servers_stay_on_record():
    _, after = required_commands(WorkerRecord(drained=(A, B)), {}, to_drain=[B, C], appeared=())
    assert after.drained == (A, B, C)
    _, after = required_commands(WorkerRecord(manual=((B, DRAIN),)), {C: READY}, NAMES, (), to_disable=(A, B))
    assert (after.drained, after.disabled) == ((A, C), (A,))
