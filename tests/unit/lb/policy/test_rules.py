"""The rules of `lb.policy.rules` hold at every decision, whatever happened before it."""

from math import inf

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.serf.members import MemberStatus
from lb.policy.decision import Reason, Topic
from lb.policy.health import Health
from lb.policy.plan import PlanConfig, make_plan
from lb.policy.rules import CONFIRMATION_TIME, FIRST_CHECK_TIME, STALE_CHECK_TIME, STOP_TIME
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, registration

DOWN = (Health.DOWN, Health.REFUSED)
EPSILON = 1e-6
MEMBERS = [f"web-{i}" for i in range(6)]
SOME = st.sets(st.sampled_from(MEMBERS))
PORTS = st.integers(0, 4)  # fewer than members: addresses are reused
STEPS = st.one_of(
    st.tuples(
        st.just("see"),
        st.sampled_from(MEMBERS),
        st.sampled_from([ALIVE, ALIVE, LEAVING, LEFT, FAILED, FAILED]),
        PORTS,
    ),
    st.tuples(st.just("withdraw"), st.sampled_from(MEMBERS)),
    st.tuples(st.just("suspect"), SOME),
    st.tuples(st.just("up"), st.one_of(st.none(), SOME)),
    st.tuples(st.just("word"), SOME, st.sampled_from([Health.UNKNOWN, Health.UNCHECKED, None])),
    st.tuples(st.just("answer"), st.sets(PORTS)),
    st.tuples(st.just("dark"), SOME),
    st.tuples(st.just("mute"), SOME),
    st.tuples(st.just("drain"), SOME),
    st.tuples(st.just("lose"), st.sampled_from([0, 4, 5])),
    st.tuples(st.just("succeed"), SOME),
    st.tuples(st.just("be alone")),
    st.tuples(st.just("hear")),
    st.tuples(st.just("advance"), st.sampled_from([0.1, 0.3, 0.7, 1.0, 2.5, 6.0, 31.0])),
)
STORIES = st.lists(STEPS, min_size=8, max_size=40)


class CheckedBalancer(Balancer):
    """A load balancer that checks each decision against a second, simpler model."""

    def __init__(self, seeded=()):
        self.asked = dict.fromkeys(seeded, True)
        # missing server -> its health results since the failure was confirmed, and since when
        self.agreed = {}
        self.listed_at = {}
        self.left_at = {}
        self.changed_at = {}
        self.outlived = set()  # failed members whose servers have passed a health check since
        super().__init__()
        if seeded:
            self.statuses |= dict.fromkeys(seeded, MemberStatus.NONE)
            self.set.seed([registration(member) for member in seeded], self.now)
            self.poll()

    def tell(self, member, status, asked):
        if self.statuses.get(member) is FAILED and status is LEAVING:
            return  # gossip never reports this transition
        if status is not self.statuses.get(member):
            self.changed_at[member] = self.now
            self.outlived.discard(member)
        is_gone = status is LEFT or (status is ALIVE and asked is None)
        self.left_at[member] = self.now if is_gone else -inf
        if status is ALIVE:
            self.asked[member] = asked is not None
            self.successors = {m: heir for m, heir in self.successors.items() if m != member}
        self.observe(member, status, asked)

    def do(self, step):
        match step:
            case ("see", member, status, port):
                self.tell(member, status, registration(member, port + 1))
            case ("withdraw", member):
                self.tell(member, ALIVE, None)
            case ("suspect", members):
                self.suspects = {m for m in members if self.statuses.get(m) in (ALIVE, LEAVING)}
            case ("up", up):
                self.up = up
            case ("word", members, word):
                self.healths = dict.fromkeys(members, word) if word else {}
            case ("answer", ports):
                self.answering = {("10.0.0.1", port + 1) for port in ports}
            case ("dark", members):
                self.unreachable = members
            case ("mute", members):
                self.unresponsive = members
            case ("drain", members):
                self.drained = dict.fromkeys(members, int(self.now))
            case ("lose", members):
                self.lost = members
            case ("succeed", members):
                self.successors = {m: "db-1" for m in members if self.statuses.get(m) in (FAILED, LEFT)}
            case ("be alone",):
                self.others = 0
            case ("hear",):
                self.others = 3
            case ("advance", seconds):
                self.advance(seconds)

    def poll(self):
        before = {line.member: line for line in self.set.lines}
        self.hear_haproxy(before)
        known = len(self.decisions)
        super().poll()
        after = {line.member: line for line in self.set.lines}
        places = [line.endpoint for line in after.values()]
        assert len(set(places)) == len(places), "one address, one server"
        for member, line in after.items():
            if member not in before or before[member].endpoint != line.endpoint:
                self.listed_at[member] = self.now
        self.check_last(before, after)
        self.check_drains(after)
        for _, decision in self.decisions[known:]:
            for change in decision.changes:
                self.check_change(change, before, after)

    def effective_health(self, member):
        """Return the member's health. An unresponsive server is DOWN even if its health check passes."""
        word = self.health_of(member)
        return Health.DOWN if member in self.unresponsive and word is not Health.REFUSED else word

    def note_outliving(self, member):
        if self.health_of(member) is Health.UP:
            self.outlived.add(member)
        elif self.health_of(member) in DOWN and self.now < self.changed_at[member] + STALE_CHECK_TIME:
            self.outlived.discard(member)  # the passed check was older than the failure

    def may_be_cut_off_from(self, member):
        if not self.others:
            return True
        stopped_with_agent = self.statuses.get(member) is FAILED and member not in self.outlived
        if stopped_with_agent and self.health_of(member) is Health.REFUSED:
            return False  # the refusal shows that the network works
        return self.lost > self.others + 1

    def hear_haproxy(self, servers):
        for member in MEMBERS:
            if self.statuses.get(member) is FAILED and member in servers:
                self.note_outliving(member)
            is_cut_off = self.may_be_cut_off_from(member)
            is_missing = self.statuses.get(member) in (FAILED, MemberStatus.NONE) and member in servers
            if not is_missing or is_cut_off or self.effective_health(member) in (Health.UP, Health.UNKNOWN):
                self.agreed.pop(member, None)
            else:
                self.agreed.setdefault(member, self.now)

    def serves(self, member):
        """Return whether the member's server responds to requests, as far as is known."""
        word = self.effective_health(member)
        if word in (Health.UP, *DOWN):
            return word is Health.UP
        is_heard = self.statuses[member] in (ALIVE, LEAVING, LEFT) and member not in self.suspects
        is_checked = (
            word is Health.UNCHECKED or self.now >= self.listed_at.get(member, 0.0) + FIRST_CHECK_TIME
        )
        return is_heard and is_checked

    def check_last(self, before, after):
        """Check the main invariant: if any server responds, a responding server is in rotation."""
        heirs = {line.endpoint for member, line in after.items() if before.get(member) != line}
        # A server that has just left is about to stop, so it is no better than an unchecked server.
        has_unchecked = any(
            self.effective_health(each) is Health.UNKNOWN for each in after.keys() - self.draining
        )
        able = [
            member
            for member, line in before.items()
            if self.effective_health(member) is Health.UP
            if not (self.statuses[member] is not ALIVE and member in self.successors)
            if line.endpoint not in heirs
            if not (has_unchecked and self.now < self.left_at.get(member, -inf) + STOP_TIME)
        ]
        serving = [member for member in after if member not in self.draining and self.serves(member)]
        assert serving or not able, f"{able} could answer"

    def check_drains(self, after):
        for member in self.draining:
            assert member in after
            is_wanted = self.statuses[member] in (ALIVE, FAILED, MemberStatus.NONE) and self.asked[member]
            assert not is_wanted or member in self.drained or member in self.unresponsive

    def check_change(self, change, before, after):
        member, status = change.member, self.statuses[change.member]
        match change.reason:
            case Reason.ARRIVED | Reason.CHANGED:
                assert status is ALIVE
                line, old = after[member], before.get(member, after[member])
                is_safe = self.effective_health(member) in DOWN or (line.host, line.port) in self.answering
                assert line.endpoint == old.endpoint or is_safe, "no move to where nobody answers"
            case Reason.LEFT:
                assert status is LEFT
            case Reason.WITHDRAWN:
                assert status is ALIVE
                assert not self.asked[member]
            case Reason.REPLACED:
                is_taken = before[member].endpoint in {line.endpoint for line in after.values()}
                assert is_taken or (member in self.successors and status is not ALIVE)
            case _:
                assert status in (FAILED, MemberStatus.NONE)
                assert (
                    self.now
                    >= self.agreed[member] + CONFIRMATION_TIME[self.effective_health(member)] - EPSILON
                )
                assert any(self.serves(each) for each in after), "the last servers stay"

    def calm_down(self):
        self.others = 3
        self.suspects, self.unresponsive, self.unreachable = set(), set(), set()
        self.up, self.healths, self.drained, self.lost, self.successors = None, {}, {}, 0, {}
        self.answering = {("10.0.0.1", port) for port in range(10)}
        self.advance(5.0)
        self.now += max(CONFIRMATION_TIME.values())  # a late poll must give a valid decision too
        self.poll()
        self.advance(5.0)


def play(steps, seeded=()):
    lb = CheckedBalancer(seeded)
    for i, member in enumerate(MEMBERS[:5] if not seeded else ()):
        lb.tell(member, ALIVE, registration(member, i + 1))
    lb.advance(3.0)
    for step in steps:
        lb.do(step)
        lb.poll()
    return lb


@given(STORIES, st.sampled_from([(), tuple(MEMBERS[1:4])]))
@example([("lose", 5), ("see", "web-1", FAILED, 0), ("advance", 1.0)], ())
@example(
    [
        *[("lose", 5), ("up", set(MEMBERS)), ("see", "web-1", FAILED, 0), ("advance", 6.0)],
        *[("up", None), ("advance", 6.0)],  # the server stops long after its agent
    ],
    (),
)
def test_every_decision_follows_the_rules(steps, seeded):
    play(steps, seeded)


@given(STORIES, st.sampled_from([(), tuple(MEMBERS[1:4])]))
def test_after_the_faults_only_live_members_and_last_servers_are_configured(steps, seeded):
    lb = play(steps, seeded)
    lb.calm_down()
    alive = {m for m, status in lb.statuses.items() if status is ALIVE and lb.asked[m]}
    servers = set(lb.servers)
    disputed = {note.member for note in lb.notes if note.topic is Topic.DISPUTED}
    held = {note.member for note in lb.notes if note.topic is Topic.HELD}
    leaving = {m for m in servers if lb.statuses[m] is LEAVING}
    waiting = lb.draining if held else set()  # they respond, so they may be needed when the last server stops
    assert alive - disputed <= servers <= alive | held | leaving | waiting
    assert not held or not (servers & alive)
    assert not lb.draining & alive


STORY = st.lists(st.sampled_from([ALIVE, FAILED, ALIVE, LEFT]), min_size=1, max_size=5)


@given(st.lists(STORY, min_size=1, max_size=5), st.randoms(), st.randoms())
def test_two_balancers_reach_the_same_configuration_whatever_the_order_of_events(histories, first, second):
    plans = []
    for rng in (first, second):
        lb = CheckedBalancer()
        # this server always runs, so no other server is ever the last
        lb.tell("web-99", ALIVE, registration("web-99"))
        todo = {f"web-{i}": list(history) for i, history in enumerate(histories, 1)}
        while todo:
            member = rng.choice(sorted(todo))
            lb.tell(member, todo[member].pop(0), registration(member))
            if not todo[member]:
                del todo[member]
            lb.advance(rng.choice([0.0, 0.1, 0.9, 3.0]))
        lb.calm_down()
        plans.append(make_plan(lb.set.lines, PlanConfig()).plan)
    assert plans[0] == plans[1]
    assert plans[0].digest == plans[1].digest
