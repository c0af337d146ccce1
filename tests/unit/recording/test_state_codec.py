"""Tests that state serialization is complete, deterministic and safe to use on untrusted input."""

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
from gossip.recording import framing as rows
from gossip.recording import state_codec
from gossip.recording.framing import RecordingError, pack_row, unpack_rows
from gossip.recording.state_codec import (
    ENUMS,
    MAX_CONFIG_INT,
    MAX_DURATION,
    METHODS,
    MIN_DURATION,
    PARTS,
    TIMERS,
    dump_state,
    load_state,
)
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.swim.config import SwimConfig
from gossip.swim.timers import Timer
from gossip.wire.codec import encode
from tests.unit.recording.harness import START, new_node
from tests.unit.serf.harness import address_of, alive


def rows_of(state: bytes) -> list[list[object]]:
    return [list(row) for row in unpack_rows(state)]


def packed(rows: list[list[object]]) -> bytes:
    return b"".join(map(pack_row, rows))


def changed(kind: str, index: int, value: object) -> bytes:
    """Return a serialized node in which one field of the first object of class `kind` is replaced."""
    rows = rows_of(dump_state(new_node()))
    row = next(row for row in rows[1:] if row[0] == kind)
    row[index] = value
    return packed(rows)


def load_error(state: bytes) -> str:
    with pytest.raises(RecordingError) as caught:
        load_state(state)
    return str(caught.value)


def is_mutable_struct(cls):
    return issubclass(cls, Struct) and not cls.__struct_config__.frozen


def test_every_stateful_class_is_in_the_allowlist():
    found = set()
    for package in (gossip.swim, gossip.serf):
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            for cls in vars(importlib.import_module(module.name)).values():
                if (
                    inspect.isclass(cls)
                    and cls.__module__ == module.name
                    and (cls.__init__ is not object.__init__ or is_mutable_struct(cls))
                ):
                    found.add(cls)
    stateful = {
        cls for cls in found if not issubclass(cls, int | Exception) and not hasattr(cls, "_is_protocol")
    }
    stateful -= set(ENUMS)
    assert {cls.__name__ for cls in stateful} - {cls.__name__ for cls in PARTS} == {"Backlog"}  # derived


def derived_fields(node):
    swim = node.swim
    addresses = [member.address for member in swim.table.by_name.values()]
    return (
        swim._backlog.queued,
        swim._backlog.unsent,
        swim._backlog.has_timer,
        node.next_deadline(),
        addresses,
    )


def test_derived_fields_are_restored_at_each_stage_of_a_broadcast():
    node = new_node()
    node.receive_packet([encode(alive("n1"))], address_of("n1"), START)
    node.user_event("deploy", b"", coalesce=False, now=START)
    for _ in range(10):
        assert derived_fields(load_state(dump_state(node))) == derived_fields(node)
        node.handle_timeout(node.next_deadline())


def test_member_with_an_invalid_address_is_rejected():
    node = new_node()
    node.swim.table.me.alive = alive("n1", addr=b"abc")
    assert "the state is corrupt: address of 3 bytes" in load_error(dump_state(node))


def test_object_of_an_unlisted_class_cannot_be_written():
    node = new_node()
    node.swim.rejected = object()
    with pytest.raises(TypeError, match="cannot be recorded"):
        dump_state(node)


def test_restored_random_generator_continues_its_sequence():
    node = new_node()
    restored = load_state(dump_state(node))
    assert [node.swim._rng.random() for _ in range(9)] == [restored.swim._rng.random() for _ in range(9)]
    assert restored.swim._rng is restored.swim.table._rng is restored.swim.detector._rng


def test_cached_gaussian_value_of_the_random_generator_is_restored():
    node = new_node()
    node.swim._rng.gauss(0.0, 1.0)
    assert load_state(dump_state(node)).swim._rng.getstate() == node.swim._rng.getstate()


def test_dumping_does_not_change_the_node_or_its_random_generator():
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


# --- malicious states ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "value", "expected_error"),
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
def test_malicious_value_is_rejected(kind, value, expected_error):
    assert expected_error in load_error(changed(kind, 1, value))


@pytest.mark.parametrize(
    ("row", "expected_error"),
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
def test_malicious_row_is_rejected(row, expected_error):
    rows = rows_of(dump_state(new_node()))
    assert expected_error in load_error(packed([*rows, row]))


@pytest.mark.parametrize(
    "row",
    [["Random"], ["Random", 3, None, 1], ["Random", 3, None, *range(2**40, 2**40 + 625)], ["Random", 9]],
)
def test_corrupt_random_generator_is_rejected(row):
    rows = [row if each[0] == "Random" else each for each in rows_of(dump_state(new_node()))]
    assert "the state is corrupt" in load_error(packed(rows))


def test_number_of_objects_is_limited(monkeypatch):
    rows = rows_of(dump_state(new_node()))
    monkeypatch.setattr(state_codec, "MAX_OBJECTS", len(rows) + 5000)
    load_state(packed([*rows, *([["list"]] * 5001)]))
    assert "more than" in load_error(packed([*rows, *([["list"]] * 5002)]))


@pytest.mark.parametrize(
    ("config", "expected_error"),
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
def test_out_of_range_configuration_is_rejected(config, expected_error):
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
    assert expected_error in load_error(made(config))


def test_state_with_another_versions_fields_is_rejected():
    rows = rows_of(dump_state(new_node()))
    for entry in rows[0]:
        if entry[0] == "SerfNode":
            entry[1] = "receive_packet"  # would shadow a method
    assert "SerfNode has different fields" in load_error(packed(rows))
    del rows[0][0]
    assert "has different fields" in load_error(packed(rows))


@pytest.mark.parametrize("table", [[1], [[]], [[1]], {"a": 1}])
def test_corrupt_field_table_is_rejected(table):
    rows = rows_of(dump_state(new_node()))
    with pytest.raises(RecordingError):
        load_state(pack_row(table) + packed(rows[1:]))


def test_state_that_is_not_a_node_is_rejected():
    assert load_error(b"") == "the state is empty"
    rows = rows_of(dump_state(new_node()))
    table = [entry for entry in rows[0] if entry[0] == "LamportClock"]
    assert "a LamportClock instead of a node" in load_error(packed([table, ["LamportClock", 1]]))


def test_truncated_state_is_rejected():
    state = dump_state(new_node())
    assert "truncated" in load_error(state[:-1])


def test_huge_nested_arrays_are_rejected_before_allocation():
    assert "a list or map of more than" in load_error(b"\xdd\xff\xff\xff\xff" * 100)


def test_truncated_lists_do_not_allocate_their_declared_size():
    tracemalloc.start()
    try:
        assert "truncated" in load_error(b"\xdc\x10\x00" * 1000)
        assert tracemalloc.get_traced_memory()[1] < 500_000
    finally:
        tracemalloc.stop()


def test_state_size_is_limited(monkeypatch):
    state = dump_state(new_node())
    monkeypatch.setattr(rows, "MAX_STREAM_BYTES", len(state))
    load_state(state)
    monkeypatch.setattr(rows, "MAX_STREAM_BYTES", len(state) - 1)
    assert "exceed the limit" in load_error(state)


@given(st.data())
def test_corrupted_state_either_loads_or_raises_recording_error(data):
    state = bytearray(dump_state(new_node()))
    for _ in range(data.draw(st.integers(1, 4))):
        state[data.draw(st.integers(0, len(state) - 1))] = data.draw(st.integers(0, 255))
    try:
        node = load_state(bytes(state))
    except RecordingError:
        return
    assert type(node) is SerfNode


def test_allowed_methods_are_exactly_those_that_a_node_holds():
    used = set()
    state = dump_state(new_node())
    kinds = [row[0] for row in rows_of(state)[1:]]

    def collect_methods(value: object) -> None:
        if isinstance(value, list) and value:
            if value[0] == "method":
                used.add((kinds[value[1][0]], value[2]))
            for each in value:
                collect_methods(each)

    collect_methods(rows_of(state)[1:])
    assert used == METHODS


def test_restored_generator_is_a_plain_random_instance():
    assert type(load_state(dump_state(new_node())).swim._rng) is Random


def test_member_metadata_is_not_redacted():
    """Metadata may happen to start with the same bytes as a query. Redacting it would corrupt the state."""
    node = new_node()
    meta = b"\x08\x04 no query"
    node.receive_packet([encode(alive("n1", meta=meta))], address_of("n1"), START)
    assert load_state(dump_state(node)).member("n1").alive.meta == meta


def test_every_timer_can_be_recorded():
    core = {kind for kind in Timer.__subclasses__() if kind.__module__.startswith("gossip.")}
    assert core == set(TIMERS)
