"""What a leaving member is told follows from the statistics of all workers, and only it can ask."""

from collections.abc import Sequence

import pytest

from gossip.drain.protocol import CUT, DRAINED, LAST
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.wire.messages import Alive
from lb.drain.drain_query import LOOKS, Leaver, Look, _is_from
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName

MINE, OTHER, ELSEWHERE = ServerName("web", "a"), ServerName("web", "b"), ServerName("api", "c")
UP, GONE = ServerStatistics("UP", 0), ServerStatistics("DRAIN", 0)


def told(looks: Sequence[Look]) -> tuple[bytes, bool]:
    """Return the answer after `looks`, and whether clients with cookies were noticed."""

    leaver = Leaver("a", frozenset([MINE]), 60.0, 0.0)
    for look in looks:
        leaver.judge(look)
    return leaver.answer, leaver.has_sticky_clients


def test_a_server_is_drained_when_several_looks_find_nothing() -> None:
    calm = Look(1, {MINE: GONE, OTHER: UP}, ())
    assert told([calm] * (LOOKS - 1)) == (CUT + b" 0", False)
    assert told([calm] * LOOKS) == (DRAINED, False)


def test_requests_of_old_workers_and_those_that_queue_count() -> None:
    queue = ServerStatistics("DRAIN", 1, queued=2)
    look = Look(2, {MINE: queue, OTHER: UP}, ({MINE: ServerStatistics("UP", 4)}, {}))
    assert told([look] * LOOKS) == (CUT + b" 7", False)


def test_a_server_is_the_last_one_if_no_other_of_its_backend_serves() -> None:
    down = ServerStatistics("DOWN", 0)
    assert told([Look(1, {MINE: UP, OTHER: down, ELSEWHERE: UP}, ())] * LOOKS) == (LAST, False)
    assert told([Look(1, {MINE: UP, OTHER: UP}, ())] * LOOKS) == (CUT + b" 0", False)


@pytest.mark.parametrize(
    "other", [ServerStatistics("UP", 0, weight=0), ServerStatistics("UP", 0, is_backup=True)]
)
def test_a_server_that_gets_no_requests_does_not_replace_the_last_one(other: ServerStatistics) -> None:
    assert told([Look(1, {MINE: UP, OTHER: other}, ())] * LOOKS) == (LAST, False)


def test_of_several_services_the_one_that_is_only_here_does_not_hold_the_others_up() -> None:
    shop, admin = ServerName("shop", "a"), ServerName("admin", "a")
    leaver = Leaver("a", frozenset([shop, admin]), 60.0, 0.0, runs_on=True)
    leaver.lonely = frozenset(["admin"])
    others = {ServerName("shop", "b"): UP, admin: UP}
    leaver.judge(Look(1, {shop: UP, **others}, ()))
    assert not leaver.is_certain(30.0)
    leaver.judge(Look(1, {shop: ServerStatistics("DRAIN", 2), **others}, ()))
    assert not leaver.is_certain(30.0), "two requests are left"
    leaver.judge(Look(1, {shop: GONE, **others}, ()))
    assert (leaver.is_certain(30.0), leaver.say("")) == (True, LAST)


def test_only_servers_that_are_checked_are_marked_down() -> None:
    leaver = Leaver("a", frozenset([MINE, OTHER]), 60.0, 0.0)
    leaver.judge(Look(1, {MINE: ServerStatistics("DRAIN", 0, check="L4OK"), OTHER: GONE}, ()))
    assert leaver.checked == {MINE}


def test_more_answers_than_requests_in_flight_mean_clients_with_cookies() -> None:
    def after(answers: int) -> Look:
        return Look(1, {MINE: ServerStatistics("DRAIN", 2, responses=answers), OTHER: UP}, ())

    assert told([after(10), after(12)]) == (CUT + b" 2", False)
    assert told([after(10), after(13)]) == (CUT + b" 2", True)


@pytest.mark.parametrize(
    ("addr", "port", "expected"),
    [
        (b"\x0a\x00\x00\x01", 7946, True),
        (bytes(10) + b"\xff\xff\x0a\x00\x00\x01", 7946, True),
        (b"\x0a\x00\x00\x02", 7946, False),
        (b"\x0a\x00\x00\x01", 7947, False),
        (b"", 7946, False),
    ],
)
def test_nobody_can_ask_for_another_member(addr: bytes, port: int, expected: bool) -> None:
    member = SerfMember(Alive(1, "a", b"\x0a\x00\x00\x01", 7946, b"", b""), MemberStatus.LEAVING, 1, 0.0)
    assert _is_from(member, IncomingQuery(1, 1, "lb-drain", b"", "a", addr, port, 0, 9.0)) is expected
