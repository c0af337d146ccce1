"""Checks that an unencrypted cluster quickly recovers from forged datagrams sent by an unknown peer."""

from random import Random

import pytest

from gossip.serf.lamport import MAX_TIME_AHEAD
from gossip.serf.members import MemberStatus
from gossip.swim.incarnation import MAX_INCARNATION_RISE
from gossip.wire.address import pack_address
from gossip.wire.messages import MAX_U32, PROTOCOL_VERSIONS, Ack, Alive, Dead, Suspect, UserMessage
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import MAX_U64, JoinIntent, LeaveIntent, UserEvent
from tests.unit.properties.forged_messages_harness import (
    RECEIVER,
    VICTIM,
    WARM_UP,
    forge,
    formed,
    is_whole,
    nodes,
)
from tests.unit.sim.harness import advance, until

LAST_ALLOWED = 1 + WARM_UP + MAX_INCARNATION_RISE
"""The highest incarnation accepted at that time. A member that started then would use 1 + `WARM_UP`."""
LEFT = MemberStatus.LEFT


@pytest.mark.parametrize("seed", range(5))
def test_member_refutes_a_forged_leave_within_two_seconds(seed):
    cluster = formed(seed)
    forge(cluster, UserMessage(encode_serf(LeaveIntent(9, VICTIM))), Dead(7, VICTIM, VICTIM))
    assert not is_whole(cluster)
    until(cluster, lambda: is_whole(cluster), within=2.0, step=0.01)


def forged_messages(incarnation):
    """Return a leave message, a dead message, and an alive message with different metadata."""
    addr = pack_address("10.0.0.5")
    return (
        Dead(incarnation, VICTIM, VICTIM),
        Dead(incarnation, VICTIM, "n2"),
        Alive(incarnation, VICTIM, addr, 7946, b"web", PROTOCOL_VERSIONS),
    )


def rows_about_the_victim(cluster):
    rows = [node.swim.table.by_name[VICTIM] for node in nodes(cluster)]
    return {(row.state, row.incarnation, row.alive) for row in rows}


@pytest.mark.parametrize("incarnation", [LAST_ALLOWED + 1, MAX_U32])
def test_messages_with_implausible_incarnations_change_nothing(incarnation):
    cluster = formed(1)
    before = rows_about_the_victim(cluster)
    forge(cluster, *forged_messages(incarnation))
    assert rows_about_the_victim(cluster) == before
    advance(cluster, 5.0)
    assert is_whole(cluster)
    assert rows_about_the_victim(cluster) == before


def test_messages_just_below_the_incarnation_limit_are_refuted():
    cluster = formed(1)
    before = rows_about_the_victim(cluster)
    forge(cluster, *forged_messages(LAST_ALLOWED - 1))
    assert rows_about_the_victim(cluster) != before
    advance(cluster, 5.0)
    assert is_whole(cluster)
    assert {alive.meta for _, _, alive in rows_about_the_victim(cluster)} == {b"\xff\x80"}


@pytest.mark.parametrize("to", [RECEIVER, VICTIM])
@pytest.mark.parametrize("claim", [slice(0, 1), slice(1, 2), slice(2, 3), slice(None), slice(None, None, -1)])
def test_messages_at_the_incarnation_limit_are_refuted_everywhere(to, claim):
    """At this incarnation, peers accept an alive message, but accept an accusation only after that alive."""
    cluster = formed(1)
    before = rows_about_the_victim(cluster)
    forge(cluster, *forged_messages(LAST_ALLOWED)[claim], to=to)
    advance(cluster, 2.0)
    assert is_whole(cluster)
    (row,) = rows_about_the_victim(cluster)
    assert row[2].meta == b"\xff\x80"
    assert row in before or row[1] == LAST_ALLOWED + 1


@pytest.mark.parametrize("to", [RECEIVER, VICTIM])
def test_clocks_stay_in_sync_after_a_forged_leave_at_the_highest_accepted_time(to):
    cluster = formed(1)
    latest = 1 + MAX_TIME_AHEAD
    forge(cluster, UserMessage(encode_serf(LeaveIntent(latest, VICTIM))), to=to)
    advance(cluster, 2.0)
    assert is_whole(cluster)
    assert {int(node.stats()["member_time"]) for node in nodes(cluster)} == {latest + 2}


def test_forged_member_with_incompatible_versions_does_not_block_joins():
    cluster = formed(1)
    forge(cluster, Alive(1, "ghost", pack_address("10.9.9.9"), 7946, b"", bytes((1, 1, 1, 2, 5, 5))))
    newcomer = cluster.add("n5")
    cluster.boot(newcomer)
    cluster.join(newcomer, [RECEIVER])
    until(cluster, lambda: len(cluster.hosts[VICTIM].node.members()) == 6, within=5.0)
    assert all(node.member("ghost") is None for node in nodes(cluster))


@pytest.mark.parametrize("time", [2**63, MAX_U64 - 1, MAX_U64])
def test_graceful_leave_still_works_after_forged_huge_lamport_times(time):
    cluster = formed(1)
    forged = [JoinIntent(time, "nobody"), UserEvent(time, "boo"), LeaveIntent(time, VICTIM)]
    forge(cluster, *(UserMessage(encode_serf(message)) for message in forged))
    advance(cluster, 5.0)
    assert {int(node.stats()["member_time"]) < 100 for node in nodes(cluster)} == {True}
    cluster.leave(cluster.hosts[VICTIM])
    until(cluster, lambda: {node.member(VICTIM).status for node in nodes(cluster)} == {LEFT}, within=10.0)


@pytest.mark.parametrize("seed", range(2))
def test_forged_suspicions_cannot_keep_the_local_health_score_high(seed):
    """A load balancer postpones decisions for up to 30 s while its local health score is above 3."""
    cluster = formed(seed)
    cluster.crash(cluster.hosts[VICTIM])
    accused = cluster.hosts[RECEIVER].node
    scores = []
    for _ in range(4 * 60):
        forge(cluster, Suspect(accused.swim.table.me.incarnation, RECEIVER, "n2"))
        advance(cluster, 0.25)
        scores.append(accused.local_health)
    assert max(scores) > 3
    assert max(scores[4 * 25 :]) <= 3


def test_flood_of_forged_acks_does_not_hide_a_failure():
    cluster = formed(0)
    cluster.crash(cluster.hosts[VICTIM])
    rng = Random(0)

    def guess() -> bool:
        for host in cluster.up():
            forge(cluster, *(Ack(number) for number in range(100)), to=host.name)
            forge(cluster, *(Ack(rng.randrange(2**32)) for _ in range(100)), to=host.name)
        return all(node.member(VICTIM).status is not MemberStatus.ALIVE for node in nodes(cluster))

    until(cluster, guess, within=30.0, step=0.05)
