"""What counts as a swap, as an undone swap, and as a backend emptied by failures."""

from gossip.serf.members import MemberStatus
from lb.policy.decision import Change, Decision, PlanStep, Reason
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.sim.history import MemberProcess, SwapHistory

CONFIG = PlanConfig(backends=("api", "web"))
CLAIM = Registration("web", "w2", "10.0.0.1", 8002, 100)
RUNS = MemberProcess(1, MemberStatus.ALIVE, CLAIM)
DOWN = MemberProcess(1, MemberStatus.NONE, None)


class File:
    """A configuration that changes from one set of servers to the next."""

    def __init__(self):
        self.history = SwapHistory()
        self.plan = make_plan((), CONFIG).plan
        self.processes = {}

    def swap(self, *members, backend="web", **reasons):
        """Change the servers to `members`. A removed member has failed, unless `reasons` says otherwise."""
        claims = [Registration(backend, m, "10.0.0.1", 8000 + int(m[1:]), 100) for m in members]
        after = make_plan(claims, CONFIG).plan
        out = [server for server in self.plan.servers if server.member not in members]
        changes = tuple(Change(s.member, reasons.get(s.member, Reason.FAILED), "", s.backend) for s in out)
        decision = Decision(tuple(claims), changes, frozenset(), 0.0)
        self.history.record(PlanStep(decision, self.plan, after), self.process, 1.0)
        self.plan = after

    def process(self, member):
        return self.processes.get(member, RUNS)

    @property
    def counted(self):
        return len(self.history.swaps), sorted(self.history.undone), self.history.emptied


def test_each_change_of_servers_is_a_swap():
    file = File()
    file.swap("w1")
    file.swap("w1", "w2")
    assert file.counted == (2, [], 0)
    assert [swap.size for swap in file.history.swaps] == [1, 2]


def test_step_that_changes_no_server_is_not_a_swap():
    file = File()
    file.swap("w1")
    file.swap("w1")
    assert file.counted == (1, [], 0)


def test_removal_is_undone_if_the_server_returns_without_having_stopped():
    file = File()
    file.swap("w1", "w2")
    file.swap("w1")
    file.swap("w1", "w2")
    assert file.counted == (3, [1], 0)


def test_removal_is_not_undone_if_the_server_was_restarted():
    file = File()
    file.swap("w1", "w2")
    file.processes["w2"] = DOWN
    file.swap("w1")
    file.processes["w2"] = MemberProcess(2, MemberStatus.ALIVE, CLAIM)
    file.swap("w1", "w2")
    assert file.counted == (3, [], 0)


def test_removal_after_the_server_had_already_returned_is_undone():
    file = File()
    file.swap("w1", "w2")
    file.processes["w2"] = MemberProcess(2, MemberStatus.ALIVE, CLAIM)
    file.swap("w1")
    file.swap("w1", "w2")
    assert file.counted == (3, [1], 0)


def test_removal_is_not_undone_if_the_server_was_withdrawn_and_advertised_again():
    file = File()
    file.swap("w1", "w2")
    file.processes["w2"] = MemberProcess(1, MemberStatus.ALIVE, None)
    file.swap("w1", w2=Reason.WITHDRAWN)
    file.processes["w2"] = RUNS
    file.swap("w1", "w2")
    assert file.counted == (3, [], 0)


def test_adding_a_dead_server_is_undone_by_its_removal():
    file = File()
    file.processes["w2"] = DOWN
    file.swap("w1")
    file.swap("w1", "w2")
    file.swap("w1")
    assert file.counted == (3, [1], 0)


def test_an_arrival_is_not_undone_by_a_mistaken_removal():
    file = File()
    file.swap("w1")
    file.swap("w1", "w2")
    file.swap("w1")
    assert file.counted == (3, [], 0)


def test_each_swap_is_undone_once_however_many_members_come_back():
    file = File()
    file.swap("w1", "w2", "w3")
    file.swap("w1")
    file.swap("w1", "w2")
    file.swap("w1", "w2", "w3")
    assert file.counted == (4, [1], 0)


def test_a_flapping_member_undoes_each_swap_of_its_own():
    file = File()
    for servers in (("w1", "w2"), ("w1",), ("w1", "w2"), ("w1",), ("w1", "w2")):
        file.swap(*servers)
    assert file.counted == (5, [1, 3], 0)


def test_last_servers_that_failed_empty_their_backend():
    file = File()
    file.swap("w1", "w2")
    file.swap()
    assert file.history.emptied == 1


def test_a_backend_whose_last_servers_left_is_not_emptied_by_failures():
    file = File()
    file.swap("w1", "w2")
    file.swap(w1=Reason.LEFT)
    assert file.history.emptied == 0


def test_backend_change_does_not_count_as_emptying_by_failures():
    file = File()
    file.swap("w1")
    file.swap("w1", backend="api")
    assert file.counted == (2, [], 0)


def test_a_backend_that_keeps_a_server_is_not_emptied():
    file = File()
    file.swap("w1", "w2")
    file.swap("w2")
    assert file.history.emptied == 0
