"""For any changes and any timing, the batched member events alone reproduce the member list.

A real roster makes the changes. A step is (seconds since the previous step, member, action).
"""

import math

from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.agent.coalesce import PERIOD, QUIET, HeldChanges
from gossip.ipc.events import MEMBER_EVENTS, describe
from gossip.serf.config import SerfConfig
from gossip.serf.roster import GONE, Roster
from gossip.serf.tags import encode_tags
from gossip.swim.evidence import Evidence
from gossip.swim.timers import Deadlines
from gossip.wire.messages import Alive
from gossip.wire.serf_messages import JoinIntent, LeaveIntent

ANNOUNCEMENTS = {
    "start": {},
    "tag 1": {"meta": encode_tags({"port": "1"})},
    "tag 2": {"meta": encode_tags({"port": "2"})},
    "new host": {"addr": b"\x0a\0\0\2"},
    "new port": {"port": 7947},
}
ACTIONS = (*ANNOUNCEMENTS, "leave", "fail", "prune", "begin leave", "cancel leave")
DELAYS = st.sampled_from((0.0, 0.9 * QUIET, PERIOD))
STEPS = st.lists(st.tuples(DELAYS, st.sampled_from("aaab"), st.sampled_from(ACTIONS)), max_size=30)
STATES = {
    "member-join": "present",
    "member-update": "present",
    "member-leave": "left",
    "member-failed": "failed",
}
thorough = settings(max_examples=4 * settings().max_examples)


class Batching:
    """A roster, and the batched events about its members."""

    def __init__(self):
        self.held = HeldChanges()
        self.roster = Roster(SerfConfig(), Deadlines(), self._buffer)
        self._now = 0.0

    def play(self, steps, *, then_wait=math.inf):
        """Yield each batch when it is due, as a list of (kind, member)."""
        for delay, name, action in steps:
            yield from self._wait(delay)
            self._act(name, action)
        yield from self._wait(then_wait)

    def listed(self):
        return {
            name: entry(member.status.name.lower() if member.status in GONE else "present", describe(member))
            for name, member in self.roster.members.items()
        }

    def _wait(self, seconds):
        self._now += seconds
        if self._now >= self.held.next_deadline():
            yield [(event.kind, member) for event in self.held.flush() for member in event.members]

    def _act(self, name, action):
        roster, now = self.roster, self._now
        member = roster.members.get(name)
        ltime = member.status_ltime + 1 if member else 1
        if action in ANNOUNCEMENTS:
            alive = replace(Alive(1, name, b"\x0a\0\0\1", 7946, b"", b""), **ANNOUNCEMENTS[action])
            if member is None or member.status in GONE:
                roster.joined(alive, now)
            elif alive != member.alive:
                roster.updated(alive)
        elif action in ("leave", "fail"):
            roster.gone(name, Evidence(), now, has_left=action == "leave")
        elif action == "cancel leave":
            roster.join_intent(JoinIntent(ltime, name), now)
        else:
            roster.leave_intent(LeaveIntent(ltime, name, prune=action == "prune"), now)

    def _buffer(self, effect):
        if type(effect) in MEMBER_EVENTS:
            self.held.add(MEMBER_EVENTS[type(effect)], describe(effect.member), self._now)


def pruned(name):
    return [(0.0, name, "fail"), (0.0, name, "prune")]


def entry(state, member):
    return state, member.addr, member.port, dict(member.tags)


def apply(batch, view):
    for kind, member in batch:
        if kind == "member-reap":
            view.pop(member.name, None)
        else:
            view[member.name] = entry(STATES[kind], member)


@thorough
@given(STEPS)
@example([(0.0, "a", "start"), (PERIOD, "a", "leave"), (0.0, "a", "tag 1")])
@example([(0.0, "a", "start"), (PERIOD, "a", "fail"), (0.0, "a", "new host")])
@example([(0.0, "a", "start"), (PERIOD, "a", "fail"), (0.0, "a", "new port")])
@example([(0.0, "a", "start"), (PERIOD, "b", "start"), *pruned("b"), *pruned("a")])
def test_events_reproduce_the_member_list_after_each_batch(steps):
    batching, view = Batching(), {}
    for batch in batching.play(steps):
        apply(batch, view)
        assert view == batching.listed()


@thorough
@given(STEPS)
@example([(0.0, "a", "start"), (0.0, "a", "tag 1")])
@example([(0.0, "a", "start"), (PERIOD, "a", "leave"), (0.0, "a", "prune")])
def test_joins_and_departures_alone_say_who_is_present(steps):
    batching, present = Batching(), set()
    for batch in batching.play(steps):
        for kind, member in batch:
            if kind == "member-join":
                present.add(member.name)
            elif kind == "member-update":
                assert member.name in present, "the first event after an absence is not the join"
            elif kind != "member-reap":
                present.discard(member.name)
        assert present == {name for name, (state, *_) in batching.listed().items() if state == "present"}


@thorough
@given(STEPS, STEPS)
@example([(0.0, "a", "start"), (PERIOD, "a", "fail")], [(0.0, "a", "start")])
def test_subscriber_that_lists_the_members_during_a_batch_misses_nothing(before, after):
    batching = Batching()
    list(batching.play(before, then_wait=0.0))
    batching.held.note_new_subscriber()
    view = batching.listed()
    for batch in batching.play(after):
        apply(batch, view)
        assert view == batching.listed()


def test_new_subscriber_causes_no_redundant_events_after_its_first_batch():
    batching = Batching()
    list(batching.play([(0.0, "a", "start")], then_wait=0.0))
    batching.held.note_new_subscriber()
    list(batching.play([], then_wait=PERIOD))
    assert list(batching.play([(0.0, "a", "fail"), (0.0, "a", "start")])) == [[]]
