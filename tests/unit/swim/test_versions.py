"""Tests of the check that all members have compatible protocol versions."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.swim.versions import Versions
from gossip.wire.messages import PROTOCOL_VERSIONS, MemberState
from tests.unit.swim.harness import row

SMALL = st.integers(0, 4)
ANY_VERSIONS = st.tuples(*[SMALL] * 6).map(bytes)


def table(*members: bytes) -> Versions:
    counted = Versions()
    for versions in (PROTOCOL_VERSIONS, *members):
        counted.add(versions)
    return counted


def are_compatible(members: list[bytes]) -> bool:
    """Repeat the check of memberlist's `verifyProtocol`, assuming that all members are alive."""
    return all(
        speaker[at + 2] in range(listener[at], listener[at + 1] + 1)
        for at in (0, 3)
        for speaker in members
        for listener in members
    )


@pytest.mark.parametrize(
    "numbers",
    [
        PROTOCOL_VERSIONS,
        (2, 5, 2, 5, 5, 5),
        (1, 2, 2, 2, 5, 5),
        (2, 2, 2, 5, 5, 5),
        (1, 4, 3, 3, 5, 4),
        (2, 5, 5, 2, 9, 2),
    ],
)
def test_a_member_within_the_range_of_all_others_is_compatible(numbers):
    table().verify("n1", bytes(numbers))


@pytest.mark.parametrize("numbers", [(1, 9, 6, 2, 5, 5), (0, 5, 0, 2, 5, 5)])
def test_an_unsupported_protocol_version_is_rejected_and_the_member_is_named(numbers):
    expected = rf"^node 'n2' protocol version \({numbers[2]}\) is incompatible: \[1, 5\]$"
    with pytest.raises(RemoteProtocolError, match=expected):
        table().verify("n2", bytes(numbers))


def test_an_unsupported_delegate_version_is_rejected_and_the_member_is_named():
    with pytest.raises(RemoteProtocolError, match=r"^node 'n2' delegate protocol version \(6\) .* \[2, 5\]$"):
        table().verify("n2", bytes((1, 5, 2, 2, 6, 6)))


@pytest.mark.parametrize("numbers", [(3, 5, 3, 2, 5, 5), (1, 1, 1, 2, 5, 5)])
def test_a_member_that_does_not_support_the_versions_in_use_is_rejected(numbers):
    expected = (
        rf"^node 'n2' understands protocol versions \[{numbers[0]}, {numbers[1]}\]: "
        r"other members use \[2, 2\]$"
    )
    with pytest.raises(RemoteProtocolError, match=expected):
        table().verify("n2", bytes(numbers))


def test_a_member_is_checked_against_all_members_not_only_this_node():
    narrow = bytes((1, 5, 2, 3, 5, 5))
    with pytest.raises(RemoteProtocolError, match=r"'n3' delegate protocol version \(2\) .* \[3, 5\]$"):
        table(narrow).verify("n3", bytes((1, 5, 2, 2, 5, 2)))


def test_versions_that_were_removed_do_not_count():
    counted = table(bytes((1, 5, 2, 3, 5, 5)), bytes((1, 5, 2, 3, 5, 5)))
    counted.remove(bytes((1, 5, 2, 3, 5, 5)))
    counted.remove(bytes((1, 5, 2, 3, 5, 5)))
    counted.verify("n3", bytes((1, 5, 2, 2, 5, 2)))


@given(st.lists(ANY_VERSIONS, max_size=8))
def test_a_table_of_verified_members_passes_the_memberlist_check(candidates):
    first = bytes((1, 4, 2, 1, 4, 3))
    counted, members = Versions(), [first]
    counted.add(first)
    for number, versions in enumerate(candidates):
        fits = are_compatible([*members, versions])
        try:
            counted.verify(f"n{number}", versions)
        except RemoteProtocolError:
            assert not fits
        else:
            assert fits
            counted.add(versions)
            members.append(versions)


INCOMPATIBLE = bytes((1, 1, 1, 2, 5, 5))


@pytest.mark.parametrize(
    "rows",
    [
        [],
        [row("n1"), row("n2", versions=INCOMPATIBLE)],
        [row("n2", versions=INCOMPATIBLE), row("n3", versions=INCOMPATIBLE), row("n1")],
        [row("n2", versions=INCOMPATIBLE), row("n3", versions=b"")],
        [row("n2", state=MemberState.DEAD, versions=INCOMPATIBLE)],
    ],
    ids=["none", "first", "last", "unknown", "gone"],
)
def test_a_peer_is_not_rejected_for_listing_some_incompatible_members(rows):
    table().verify_any(rows)


def test_a_peer_is_rejected_if_all_its_alive_members_are_incompatible():
    rows = [
        row("n1", state=MemberState.DEAD),
        row("n2", versions=INCOMPATIBLE),
        row("n3", versions=bytes((1, 9, 9, 2, 5, 5))),
    ]
    with pytest.raises(RemoteProtocolError, match="'n2'"):
        table().verify_any(rows)
