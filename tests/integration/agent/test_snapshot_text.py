"""The snapshot format is compatible with Serf in both directions and tolerates an incomplete line."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.state.snapshot_format import (
    LEAVE,
    NotASnapshotError,
    SnapshotContent,
    clock_records,
    gone_record,
    member_record,
    read_snapshot,
    whole_snapshot,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.wire.address import Address, pack_address
from gossip.wire.messages import MAX_NAME_BYTES, PROTOCOL_VERSIONS, Alive
from gossip.wire.serf_messages import MAX_U64

SERFS = b"""alive: s1 127.0.0.1:7946
event-clock: 1
alive: s 2 127.0.0.2:7946
query-clock: 4
clock: 9
not-alive: s1
coordinate: {"Vec":[0]}
# a comment
alive: six [fd00::6]:7000
"""

names = st.text(st.characters(exclude_characters="\n\0"), min_size=1, max_size=20).filter(
    lambda name: (
        len(name.encode("utf-8", "surrogateescape")) <= MAX_NAME_BYTES
        if not any(0xD800 <= ord(c) < 0xDC80 or 0xDCFF < ord(c) <= 0xDFFF for c in name)
        else False
    )
)
addresses = st.builds(
    Address,
    st.one_of(st.ip_addresses(v=4), st.ip_addresses(v=6).filter(lambda ip: ip.ipv4_mapped is None)).map(str),
    st.integers(1, 65535),
)
statuses = st.sampled_from([MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT, MemberStatus.FAILED])
clocks = st.tuples(*[st.integers(0, MAX_U64)] * 3)


def member(name: str, where: Address, status: MemberStatus = MemberStatus.ALIVE) -> SerfMember:
    alive = Alive(1, name, pack_address(where.host), where.port, b"", PROTOCOL_VERSIONS)
    return SerfMember(alive, status, 0, 0.0)


rows = st.dictionaries(names, st.tuples(addresses, statuses), max_size=6).map(
    lambda told: [member(name, where, status) for name, (where, status) in told.items()]
)


def read(text: bytes, *, rejoin: bool = False) -> SnapshotContent:
    return read_snapshot(text, rejoin=rejoin)


def test_serfs_lines_are_read():
    snapshot = read(SERFS)
    assert snapshot.alive == (
        KnownPeer("s 2", Address("127.0.0.2", 7946)),
        KnownPeer("six", Address("fd00::6", 7000)),
    )
    assert snapshot.clocks == (9, 1, 4)
    assert (snapshot.failed, snapshot.skipped) == ((), 0)
    assert snapshot.length == len(SERFS)
    assert snapshot.saved == SavedState(
        member_time=9, event_time=1, query_time=4, peers=snapshot.alive, failed=snapshot.failed
    )


def test_an_empty_file_is_a_first_start():
    assert read(b"") == SnapshotContent()


def test_leave_discards_earlier_records():
    snapshot = read(SERFS + b"leave\nclock: 11\n")
    assert snapshot == SnapshotContent(clocks=(11, 0, 0), length=len(SERFS) + 16)


def test_leave_is_ignored_with_rejoin():
    snapshot = read(SERFS + b"leave\nclock: 11\n", rejoin=True)
    assert snapshot.clocks == (11, 1, 4)
    assert len(snapshot.alive) == 2


@pytest.mark.parametrize(
    "line",
    [
        b"alive: x",
        b"alive: x 10.0.0.1",
        b"alive: x host:7946",
        b"alive: x 10.0.0.1:0",
        b"alive: x 10.0.0.1:65536",
        b"alive: x 10.0.0.1:999999999999",
        b"alive:  10.0.0.1:7946",
        b"alive: " + b"x" * (MAX_NAME_BYTES + 1) + b" 10.0.0.1:7946",
        b"alive: \xff 10.0.0.\xff:7946",
        b"clock: -1",
        b"clock: +1",
        b"clock: 1_0",
        b"clock: \xd9\xa1",
        b"clock: 18446744073709551616",
        b"clock: " + b"9" * 5000,
        b"event-clock:",
        b"leaves",
        b"# failed: nowhere",
        b"something else",
        b"",
    ],
)
def test_invalid_line_is_skipped_and_counted(line):
    whole = SERFS + line + b"\nclock: 12\n"
    snapshot = read(whole)
    assert snapshot.skipped == 1
    assert snapshot.clocks == (12, 1, 4)
    assert snapshot.alive == read(SERFS).alive


@pytest.mark.parametrize(
    "text",
    [
        b"root:x:0:0:root:/root:/bin/bash\n",
        b"\x7fELF\x02\x01",
        b"[agent]\nname = 1\n",
        b"# only\n# comments\n",
        b"\n\nalive: x 10.0.0.1:7946\n",
        b"leaves\n",
        b"{",
        b"al\0ive",
        b"#!/bin/sh\n",
    ],
)
def test_non_snapshot_text_is_rejected(text):
    with pytest.raises(NotASnapshotError):
        read(text)


def test_names_with_newlines_are_not_written():
    forged = member("x\nleave\nalive: y", Address("10.0.0.1", 1))
    assert member_record(forged) == b""
    assert gone_record(forged.name) == b""
    assert whole_snapshot([forged], [KnownPeer(forged.name, forged.address)], (0, 0, 0)) == b""


def test_only_changed_clocks_are_written():
    assert clock_records((1, 2, 3), (1, 5, 3)) == b"event-clock: 5\n"
    assert clock_records((1, 2, 3), (1, 2, 3)) == b""
    assert clock_records((0, 0, 0), (7, 8, 9)) == b"clock: 7\nevent-clock: 8\nquery-clock: 9\n"


def test_serf_reads_a_failed_member_as_not_alive():
    record = member_record(member("x", Address("10.0.0.1", 7946), MemberStatus.FAILED))
    assert record == b"not-alive: x\n# failed: x 10.0.0.1:7946\n"


@given(rows, clocks)
def test_compacted_snapshot_round_trips(members, times):
    snapshot = read(whole_snapshot(members, [], times))
    alive = {m.name: m.address for m in members if m.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)}
    failed = {m.name: m.address for m in members if m.status is MemberStatus.FAILED}
    if not alive and not any(times):
        return  # a member is always among its own; comments alone are refused
    assert {peer.name: peer.address for peer in snapshot.alive} == alive
    assert {peer.name: peer.address for peer in snapshot.failed} == failed
    assert snapshot.clocks == times
    assert snapshot.skipped == 0


@given(st.lists(st.tuples(names, addresses, statuses), min_size=1, max_size=8), clocks)
def test_last_record_of_a_member_wins(told, times):
    text = b"".join(member_record(member(*each)) for each in told) + clock_records((0, 0, 0), times)
    if text.startswith(b"#") or not text:
        return
    snapshot = read(text)
    last = {name: (where, status) for name, where, status in told}
    known = {p.name: (p.address, MemberStatus.ALIVE) for p in snapshot.alive}
    known |= {p.name: (p.address, MemberStatus.FAILED) for p in snapshot.failed}
    calm = {MemberStatus.LEAVING: MemberStatus.ALIVE}
    assert known == {
        name: (where, calm.get(status, status))
        for name, (where, status) in last.items()
        if status is not MemberStatus.LEFT
    }


def test_leave_of_a_member_whose_name_ends_in_nul_does_not_remove_another_member():
    address = Address("10.0.0.1", 7946)
    text = member_record(member("a", address)) + gone_record("a\0")
    assert read(text).alive == (KnownPeer("a", address),)


@given(rows, clocks, st.booleans(), st.data())
def test_truncation_at_any_byte_keeps_all_complete_records(members, times, leaves, data):
    me = member("me", Address("10.9.9.9", 7946))
    text = whole_snapshot([me, *members], [], times) + (LEAVE + b"\n" if leaves else b"")
    cut = data.draw(st.integers(0, len(text)))
    torn = read(text[:cut])
    whole = text[:cut].rpartition(b"\n")
    assert torn == read(whole[0] + whole[1])
    assert torn.length == len(whole[0] + whole[1])


@given(st.binary(max_size=300), st.booleans())
def test_arbitrary_bytes_raise_only_not_a_snapshot_error(text, rejoin):
    for whole in (text, SERFS + text, b"alive: " + text):
        try:
            snapshot = read(whole, rejoin=rejoin)
        except NotASnapshotError:
            continue
        assert snapshot.length <= len(whole)
        assert all(0 <= time <= MAX_U64 for time in snapshot.clocks)


def test_trailing_zeros_from_a_crash_are_ignored():
    snapshot = read(SERFS + b"clo" + bytes(100))
    assert snapshot.length == len(SERFS)
    assert read(bytes(4096)) == SnapshotContent()


@pytest.mark.parametrize(
    "first", [b"# a comment\n", b"# failed: x 10.0.0.1:7946\n", b"not-alive: x\n", b"clock: 1\n"]
)
@pytest.mark.parametrize("crash", [b"", bytes(9), bytes(9) + b"\n"])
def test_snapshot_truncated_at_any_byte_is_still_recognized(first, crash):
    text = first + SERFS
    for cut in range(len(text)):
        read(text[:cut] + crash)
