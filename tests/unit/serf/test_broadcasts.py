"""Tests for the limits and depth reports of the broadcast queues. `test_node.py` covers filling packets."""

from random import Random

import pytest

from gossip.serf.broadcasts import QUEUE_CHECK, Broadcasts
from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect, QueueDeep
from gossip.swim.context import Runtime
from gossip.swim.dissemination import BroadcastQueue

KINDS = ("intent", "query", "event")
WARNING, LIMIT = SerfConfig().queue_depth_warning, SerfConfig().max_queue_depth
START = 1000.0


class Harness:
    """Serf's broadcast queues, with their timers and a record of their effects."""

    def __init__(self) -> None:
        self._effects: list[Effect] = []
        self.runtime = Runtime(Random(1))
        self.broadcasts = Broadcasts(SerfConfig(), self.runtime, self._effects.append, START)

    def queue(self, kind: str) -> BroadcastQueue:
        return dict(zip(KINDS, self.broadcasts.queues, strict=True))[kind]

    def send(self, kind: str, count: int) -> None:
        for number in range(count):
            self.broadcasts.send(self.queue(kind), number.to_bytes(2))

    def drain(self) -> None:
        while self.broadcasts.take(1396, 127, 1):
            pass

    def check(self, now: float = START + 30.0) -> list[Effect]:
        """Run a check and return its effects."""
        self.broadcasts.check(now)
        effects = self._effects[:]
        self._effects.clear()
        return effects


def test_queues_are_checked_every_30_seconds():
    harness = Harness()
    assert harness.runtime.deadlines.when(QUEUE_CHECK) == START + 30.0
    harness.check(START + 30.5)
    assert harness.runtime.deadlines.when(QUEUE_CHECK) == START + 60.5


@pytest.mark.parametrize("kind", KINDS)
def test_a_queue_at_the_warning_depth_is_reported(kind):
    harness = Harness()
    harness.send(kind, WARNING)
    assert harness.check() == [QueueDeep(kind, WARNING, 0)]


@pytest.mark.parametrize("kind", KINDS)
def test_a_queue_one_below_the_warning_depth_is_not_reported(kind):
    harness = Harness()
    harness.send(kind, WARNING - 1)
    assert harness.check() == []


def test_each_check_reports_a_queue_that_is_still_deep():
    harness = Harness()
    harness.send("event", WARNING)
    assert harness.check() == harness.check() == [QueueDeep("event", WARNING, 0)]
    harness.drain()
    assert harness.check() == []


@pytest.mark.parametrize("kind", KINDS)
def test_queue_at_its_limit_drops_nothing(kind):
    harness = Harness()
    harness.send(kind, LIMIT)
    assert harness.broadcasts.dropped() == 0
    assert harness.check() == [QueueDeep(kind, LIMIT, 0)]


@pytest.mark.parametrize("kind", KINDS)
def test_broadcast_over_the_queue_limit_is_dropped_counted_and_reported(kind):
    harness = Harness()
    harness.send(kind, LIMIT + 1)
    assert len(harness.queue(kind)) == LIMIT
    assert harness.broadcasts.dropped() == 1
    assert harness.check() == [QueueDeep(kind, LIMIT, 1)]


def test_drops_are_reported_once_even_if_the_queue_has_emptied():
    harness = Harness()
    harness.send("event", LIMIT + 3)
    harness.drain()
    assert harness.check() == [QueueDeep("event", 0, 3)]
    assert harness.check() == []
    assert harness.broadcasts.dropped() == 3


def test_each_deep_queue_is_reported_separately():
    harness = Harness()
    for kind in KINDS:
        harness.send(kind, WARNING)
    assert harness.check() == [QueueDeep(kind, WARNING, 0) for kind in KINDS]
