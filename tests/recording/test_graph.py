"""States as bytes: exhaustive, canonical, and harmless to read."""

import importlib
import inspect
import pkgutil
import tracemalloc
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import Struct

import gossip.serf
import gossip.swim
from gossip.recording import graph, rows
from gossip.recording.graph import (
    MAX_CONFIG_INT,
    MAX_DURATION,
    MIN_DURATION,
    dump_state,
    load_state,
)
from gossip.recording.kinds import ENUMS, METHODS, PARTS, TIMERS
from gossip.recording.rows import RecordingError, pack_row, unpack_rows
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.swim.config import SwimConfig
from gossip.swim.deadlines import Timer
from gossip.wire.codec import encode
from tests.recording.rig import START, new_node
from tests.serf.rig import alive, home


def rows_of(state: bytes) -> list[list[object]]:
    return [list(row) for row in unpack_rows(state)]


def packed(rows: list[list[object]]) -> bytes:
    return b"".join(map(pack_row, rows))


def changed(kind: str, place: int, value: object) -> bytes:
    """Return a node's state with one field of the first object of a kind changed."""
    rows = rows_of(dump_state(new_node()))
    row = next(row for row in rows[1:] if row[0] == kind)
    row[place] = value
    return packed(rows)


def refusal(state: bytes) -> str:
    with pytest.raises(RecordingError) as caught:
        load_state(state)
    return str(caught.value)


def test_every_class_of_the_core_that_has_state_is_listed():
    found = set()
    for package in (gossip.swim, gossip.serf):
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            for cls in vars(importlib.import_module(module.name)).values():
                if (
                    inspect.isclass(cls)
                    and cls.__module__ == module.name
                    and cls.__init__ is not object.__init__
                ):
                    found.add(cls)
    stateful = {
        cls for cls in found if not issubclass(cls, Struct | int) and not hasattr(cls, "_is_protocol")
    }
    stateful -= set(ENUMS)
    assert {cls.__name__ for cls in stateful} - {cls.__name__ for cls in PARTS} == set()


def test_what_is_not_listed_is_refused_when_writing():
    node = new_node()
    node.swim.rejected = object()
    with pytest.raises(TypeError, match="cannot be recorded"):
        dump_state(node)


def test_the_random_generator_goes_on_where_it_was():
    node = new_node()
    twin = load_state(dump_state(node))
    assert [node.swim._rng.random() for _ in range(9)] == [twin.swim._rng.random() for _ in range(9)]
    assert twin.swim._rng is twin.swim.table._rng is twin.swim.detector._rng


def test_the_half_of_a_pair_that_a_generator_has_in_hand_is_kept():
    node = new_node()
    node.swim._rng.gauss(0.0, 1.0)
    assert load_state(dump_state(node)).swim._rng.getstate() == node.swim._rng.getstate()


def test_writing_draws_nothing_and_changes_nothing():
    node = new_node()
    drawn = node.swim._rng.getstate()
    first = dump_state(node)
    assert node.swim._rng.getstate() == drawn
    assert dump_state(node) == first


def nested(depth: int) -> object:
    value: object = 1
    for _ in range(depth):
        value = ["tuple", value]
    return value


# --- hostile states -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "value", "complaint"),
    [
        ("MemberTable", ["os.system", "true"], "the state contains the unknown type os.system"),
        ("MemberTable", ["SerfNode"], "the state contains the unknown type SerfNode"),
        ("MemberTable", ["Random"], "the state contains the unknown type Random"),
        ("MemberTable", ["method", [0], "begin_leave"], "refers to a method that is not allowed"),
        ("MemberTable", ["method", [0], "__init__"], "refers to a method that is not allowed"),
        ("MemberTable", nested(1000), "the state is corrupt: RecursionError"),
        ("MemberTable", ["method", "text", "format"], "refers to a method that is not allowed"),
        ("MemberTable", ["method", ["list"], "append"], "the state contains the unknown type list"),
        ("MemberTable", ["method"], "the state is corrupt"),
        ("MemberTable", ["method", 1, [4]], "unhashable type"),
        ("MemberTable", [10**6], "the state is corrupt"),
        ("MemberTable", [-1], "the state contains the unknown type -1"),
        ("MemberTable", [0, 1], "the state contains the unknown type 0"),
        ("MemberTable", [], "the state is corrupt"),
        ("MemberTable", [["tuple"]], "the state is corrupt"),
        ("MemberTable", {"a": 1}, "the state contains the invalid value {'a': 1}"),
        ("MemberTable", float("nan"), "the state contains the invalid value nan"),
        ("MemberTable", ["Address", "h"], "the state is corrupt"),
        ("MemberTable", ["MemberState", "ZOMBIE"], "the state is corrupt"),
    ],
)
def test_a_hostile_value_is_refused(kind, value, complaint):
    assert complaint in refusal(changed(kind, 1, value))


@pytest.mark.parametrize(
    ("row", "complaint"),
    [
        (["Popen", "true"], "there is no Popen in this version"),
        (["object"], "there is no object in this version"),
        (["dict", [4], 1], "the state is corrupt"),
        (["dict", 1], "the state is corrupt"),
        (["Random", 3, None, 1], "more than one random generator"),
        (["LamportClock"], "the state is corrupt"),
        (["LamportClock", 1, 2], "the state is corrupt"),
        ([7], "there is no 7 in this version"),
        ([], "the state is corrupt"),
    ],
)
def test_a_hostile_row_is_refused(row, complaint):
    rows = rows_of(dump_state(new_node()))
    assert complaint in refusal(packed([*rows, row]))


@pytest.mark.parametrize(
    "row",
    [["Random"], ["Random", 3, None, 1], ["Random", 3, None, *range(2**40, 2**40 + 625)], ["Random", 9]],
)
def test_a_broken_generator_is_refused(row):
    rows = [row if each[0] == "Random" else each for each in rows_of(dump_state(new_node()))]
    assert "the state is corrupt" in refusal(packed(rows))


def test_so_many_objects_are_read_and_no_more(monkeypatch):
    rows = rows_of(dump_state(new_node()))
    monkeypatch.setattr(graph, "MAX_OBJECTS", len(rows) + 5000)
    load_state(packed([*rows, *([["list"]] * 5001)]))
    assert "more than" in refusal(packed([*rows, *([["list"]] * 5002)]))


@pytest.mark.parametrize(
    ("config", "complaint"),
    [
        (SwimConfig(probe_interval=0.0), "duration in the configuration is out of range: 0.0 s"),
        (
            SwimConfig(probe_interval=MIN_DURATION / 2),
            "duration in the configuration is out of range: 0.0005 s",
        ),
        (
            SwimConfig(push_pull_interval=MAX_DURATION * 2),
            "duration in the configuration is out of range: 2000000000.0 s",
        ),
        (SwimConfig(push_pull_interval=float("inf")), "duration in the configuration is out of range: inf s"),
        (
            SwimConfig(indirect_checks=MAX_CONFIG_INT + 1),
            "number in the configuration is out of range: 4194305",
        ),
        (SwimConfig(gossip_nodes=-1), "number in the configuration is out of range: -1"),
    ],
)
def test_a_configuration_that_would_never_rest_is_refused(config, complaint):
    def made(swim: SwimConfig) -> bytes:
        me = LocalMember("me", bytes(4), 1)
        node = SerfNode(SerfConfig(), me, rng=Random(1), now=0.0)
        node.swim.config = swim
        return dump_state(node)

    load_state(
        made(
            SwimConfig(
                probe_interval=MIN_DURATION, push_pull_interval=MAX_DURATION, gossip_nodes=MAX_CONFIG_INT
            )
        )
    )
    assert complaint in refusal(made(config))


def test_the_fields_of_another_version_are_refused():
    rows = rows_of(dump_state(new_node()))
    for entry in rows[0]:
        if entry[0] == "SerfNode":
            entry[1] = "receive_packet"  # would shadow a method
    assert "SerfNode has different fields" in refusal(packed(rows))
    del rows[0][0]
    assert "has different fields" in refusal(packed(rows))


@pytest.mark.parametrize("table", [[1], [[]], [[1]], {"a": 1}])
def test_a_broken_table_of_fields_is_refused(table):
    rows = rows_of(dump_state(new_node()))
    with pytest.raises(RecordingError):
        load_state(pack_row(table) + packed(rows[1:]))


def test_a_state_of_something_else_is_refused():
    assert refusal(b"") == "the state is empty"
    rows = rows_of(dump_state(new_node()))
    table = [entry for entry in rows[0] if entry[0] == "LamportClock"]
    assert "a LamportClock instead of a node" in refusal(packed([table, ["LamportClock", 1]]))


def test_a_state_that_is_cut_off_is_refused():
    state = dump_state(new_node())
    assert "truncated" in refusal(state[:-1])


def test_a_nest_of_arrays_is_refused_before_it_takes_memory():
    assert "a list or map of more than" in refusal(b"\xdd\xff\xff\xff\xff" * 100)


def test_unfinished_lists_take_no_more_memory_than_their_bytes():
    tracemalloc.start()
    try:
        assert "truncated" in refusal(b"\xdc\x10\x00" * 1000)
        assert tracemalloc.get_traced_memory()[1] < 500_000
    finally:
        tracemalloc.stop()


def test_states_are_read_up_to_their_limit(monkeypatch):
    state = dump_state(new_node())
    monkeypatch.setattr(rows, "MAX_STREAM_BYTES", len(state))
    load_state(state)
    monkeypatch.setattr(rows, "MAX_STREAM_BYTES", len(state) - 1)
    assert "exceed the limit" in refusal(state)


@given(st.data())
def test_no_change_of_a_byte_does_more_than_be_refused(data):
    state = bytearray(dump_state(new_node()))
    for _ in range(data.draw(st.integers(1, 4))):
        state[data.draw(st.integers(0, len(state) - 1))] = data.draw(st.integers(0, 255))
    try:
        node = load_state(bytes(state))
    except RecordingError:
        return
    assert type(node) is SerfNode


def test_methods_are_those_that_a_node_holds():
    used = set()
    state = dump_state(new_node())
    kinds = [row[0] for row in rows_of(state)[1:]]

    def look(value: object) -> None:
        if isinstance(value, list) and value:
            if value[0] == "method":
                used.add((kinds[value[1][0]], value[2]))
            for each in value:
                look(each)

    look(rows_of(state)[1:])
    assert used == METHODS


def test_a_generator_of_the_system_cannot_be_recorded():
    assert type(load_state(dump_state(new_node())).swim._rng) is Random


def test_only_messages_are_looked_through_for_keys():
    """Metadata may begin with the bytes of a query by chance; changed, the restored node would be another."""
    node = new_node()
    meta = b"\x08\x04 no query"
    node.receive_packet([encode(alive("n1", meta=meta))], home("n1"), START)
    assert load_state(dump_state(node)).member("n1").alive.meta == meta


def test_every_timer_can_be_recorded():
    core = {kind for kind in Timer.__subclasses__() if kind.__module__.startswith("gossip.")}
    assert core == set(TIMERS)
