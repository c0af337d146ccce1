"""Tests of the broadcast queue: priorities, replacement by key, and limits."""

from dataclasses import dataclass, field

from gossip.swim.dissemination import COMPOUND_ENTRY_BYTES, Backlog, BroadcastQueue
from tests.unit.properties.models import model_test, step

PACKET = 1398
LONGEST = PACKET - COMPOUND_ENTRY_BYTES
HIGH_LIMIT = 99


def queue(max_depth: int = 100) -> tuple[BroadcastQueue, list[int]]:
    finished: list[int] = []
    return BroadcastQueue(max_depth, LONGEST, finished, Backlog()), finished


def test_an_empty_queue_has_nothing_to_send():
    assert queue()[0].take(PACKET, HIGH_LIMIT) == []


def test_a_broadcast_is_sent_until_the_limit_and_then_dropped():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"x", token=7)
    assert [broadcasts.take(PACKET, 3) for _ in range(4)] == [[b"x"], [b"x"], [b"x"], []]
    assert finished == [7]
    assert len(broadcasts) == 0


def test_a_broadcast_is_dropped_when_the_limit_shrinks_below_its_transmissions():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"x", token=7)
    for _ in range(3):
        broadcasts.take(PACKET, HIGH_LIMIT)
    assert broadcasts.take(PACKET, 2) == [b"x"]
    assert finished == [7]
    assert len(broadcasts) == 0


def test_a_packet_contains_a_broadcast_at_most_once():
    broadcasts, _ = queue()
    broadcasts.enqueue(b"x")
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"x"]


def test_the_least_transmitted_broadcast_is_sent_first():
    broadcasts, _ = queue()
    broadcasts.enqueue(b"long but sent before")
    broadcasts.take(PACKET, HIGH_LIMIT)
    broadcasts.enqueue(b"new")
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"new", b"long but sent before"]


def test_with_equal_transmissions_the_longest_broadcast_that_fits_is_sent_first():
    broadcasts, _ = queue()
    for data in (b"1", b"4444", b"22", b"7777777"):
        broadcasts.enqueue(data)
    assert broadcasts.take(8, HIGH_LIMIT) == [b"4444"]


def test_with_equal_length_the_newest_broadcast_is_sent_first():
    broadcasts, _ = queue()
    for data in (b"a", b"b", b"c"):
        broadcasts.enqueue(data)
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"c", b"b", b"a"]
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"c", b"b", b"a"]


def test_newest_first_order_holds_for_broadcasts_that_reached_a_tier_separately():
    broadcasts, _ = queue()
    broadcasts.enqueue(b"older")
    broadcasts.enqueue(b"newer")
    assert broadcasts.take(5 + COMPOUND_ENTRY_BYTES, HIGH_LIMIT) == [b"newer"]
    assert broadcasts.take(5 + COMPOUND_ENTRY_BYTES, HIGH_LIMIT) == [b"older"]
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"newer", b"older"]


def test_a_broadcast_replaces_the_queued_one_with_the_same_key():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"alive n1", key="n1", token=1)
    broadcasts.enqueue(b"alive n2", key="n2", token=2)
    broadcasts.enqueue(b"dead n1", key="n1", token=3)
    assert finished == [1]
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"alive n2", b"dead n1"]


def test_a_broadcast_also_replaces_one_that_has_already_been_transmitted():
    broadcasts, _ = queue()
    broadcasts.enqueue(b"alive n1", key="n1")
    broadcasts.take(PACKET, HIGH_LIMIT)
    broadcasts.enqueue(b"dead n1", key="n1")
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"dead n1"]


def test_a_key_can_be_reused_after_its_broadcast_has_finished():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"alive", key="n1", token=1)
    broadcasts.take(PACKET, 1)
    broadcasts.enqueue(b"dead", key="n1", token=2)
    assert finished == [1]
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [b"dead"]


def test_broadcasts_without_key_never_replace_each_other():
    broadcasts, _ = queue()
    broadcasts.enqueue(b"event")
    broadcasts.enqueue(b"event")
    assert len(broadcasts) == 2


def test_a_broadcast_that_just_fits_into_a_packet_is_queued():
    broadcasts, _ = queue()
    broadcasts.enqueue(bytes(LONGEST))
    assert broadcasts.take(PACKET, HIGH_LIMIT) == [bytes(LONGEST)]


def test_a_broadcast_one_byte_too_long_for_any_packet_is_finished_at_once():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"queued", key="n1")
    broadcasts.enqueue(bytes(LONGEST + 1), key="n1", token=5)
    assert finished == [5]
    assert len(broadcasts) == 0


def test_a_packet_takes_at_most_127_broadcasts():
    broadcasts, _ = queue(128)
    for _ in range(128):
        broadcasts.enqueue(b"x")
    assert len(broadcasts.take(PACKET, HIGH_LIMIT)) == 127


def test_at_the_depth_limit_nothing_is_dropped():
    broadcasts, finished = queue(3)
    for token in (1, 2, 3):
        broadcasts.enqueue(b"x", token=token)
    assert len(broadcasts) == 3
    assert finished == []
    assert broadcasts.dropped == 0


def test_a_large_queue_never_exceeds_its_depth_limit():
    broadcasts, _ = queue(1000)
    for number in range(1500):
        broadcasts.enqueue(b"x", key=str(number))
    assert len(broadcasts) == 1000


def test_exceeding_the_depth_limit_drops_the_oldest_broadcast():
    broadcasts, finished = queue(3)
    for token in (1, 2, 3, 4):
        broadcasts.enqueue(b"x", token=token)
    assert len(broadcasts) == 3
    assert finished == [1]
    assert broadcasts.dropped == 1


def test_sent_replaced_and_discarded_broadcasts_do_not_count_as_dropped():
    broadcasts, finished = queue(2)
    broadcasts.enqueue(b"x", key="n1", token=1)
    broadcasts.enqueue(b"y", token=2)
    broadcasts.enqueue(b"z", key="n1", token=3)
    broadcasts.discard("n1")
    assert broadcasts.take(1 + COMPOUND_ENTRY_BYTES, 1) == [b"y"]
    broadcasts.enqueue(bytes(LONGEST + 1), token=4)
    assert finished == [1, 3, 2, 4]
    assert broadcasts.dropped == 0


def test_a_full_queue_only_drops_broadcasts_that_are_still_queued():
    broadcasts, finished = queue(3)
    broadcasts.enqueue(b"long long", token=1)
    broadcasts.enqueue(b"x", key="n1", token=2)
    assert broadcasts.take(1 + COMPOUND_ENTRY_BYTES, 1) == [b"x"]
    for token in (3, 4, 5):
        broadcasts.enqueue(b"medium", token=token)
    broadcasts.enqueue(b"y", key="n1", token=6)
    broadcasts.enqueue(b"another", key="n1", token=7)
    broadcasts.enqueue(b"medium", token=8)
    assert finished == [2, 3, 4, 6, 5]


def test_a_full_queue_drops_the_most_transmitted_broadcast_before_an_older_one():
    broadcasts, finished = queue(2)
    broadcasts.enqueue(b"old", token=1)
    broadcasts.enqueue(b"young", token=2)
    broadcasts.take(5 + COMPOUND_ENTRY_BYTES, HIGH_LIMIT)
    broadcasts.enqueue(b"new", token=3)
    assert finished == [2]


@dataclass
class Model:
    """A simple, unoptimised reference model of the queue."""

    finished: list[int] = field(default_factory=list)
    items: list[list] = field(default_factory=list)  # transmits, data, key, token; oldest first

    def enqueue(self, data: bytes, key: str | None, token: int, depth: int) -> None:
        for item in [i for i in self.items if key is not None and i[2] == key]:
            self.items.remove(item)
            self.finished.append(item[3])
        if len(self.items) >= depth:
            dropped = max(self.items, key=lambda i: (i[0], -len(i[1])))
            self.items.remove(dropped)
            self.finished.append(dropped[3])
        self.items.append([0, data, key, token])

    def take(self, budget: int, limit: int, room: int) -> list[bytes]:
        newest_first = self.items[::-1]
        taken = []
        for item in sorted(newest_first, key=lambda i: (i[0], -len(i[1]))):
            if len(taken) < room and len(item[1]) + COMPOUND_ENTRY_BYTES <= budget:
                budget -= len(item[1]) + COMPOUND_ENTRY_BYTES
                taken.append(item)
        for item in taken:
            item[0] += 1
            if item[0] >= limit:
                self.items.remove(item)
                self.finished.append(item[3])
        return [item[1] for item in taken]


class QueueAndModel:
    @step(depth=(3, 8))
    def __init__(self, depth):
        self.depth, self.token, self.finished, self.backlog = depth, 0, [], Backlog()
        self.queue, self.model = BroadcastQueue(depth, LONGEST, self.finished, self.backlog), Model()

    @step(length=(0, 1, 2, 9), key=(None, None, "a", "b"))
    def enqueue(self, length, key):
        self.token += 1
        data = self.token.to_bytes(2) + bytes(length)
        self.queue.enqueue(data, key=key, token=self.token)
        self.model.enqueue(data, key, self.token, self.depth)

    @step(budget=range(-1, 40), limit=(1, 3, 4, 4), room=range(7))
    def take(self, budget, limit, room):
        assert self.queue.take(budget, limit, room) == self.model.take(budget, limit, room)

    def check(self):
        assert len(self.queue) == self.backlog.queued == len(self.model.items)
        assert self.backlog.unsent == len(self.queue.unsent_keys())
        assert self.finished == self.model.finished


test_the_queue_matches_the_reference_model = model_test(QueueAndModel, runs=50, steps=100)


def test_a_discarded_broadcast_is_finished_and_never_sent():
    broadcasts, finished = queue()
    broadcasts.enqueue(b"x", key="n1", token=7)
    broadcasts.discard("n1")
    broadcasts.discard("n1")
    assert broadcasts.take(PACKET, HIGH_LIMIT) == []
    assert finished == [7]


def test_token_is_reported_once_at_the_known_threshold_and_sending_continues():
    finished = []
    queue = BroadcastQueue(10, 100, finished, Backlog())
    queue.enqueue(b"news", token=7)
    reported = []
    while queue.take(100, 5, known=3):
        reported.append(list(finished))
    assert reported == [[], [], [7], [7], [7]]
