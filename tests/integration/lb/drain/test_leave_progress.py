"""The response to a leaving member follows from the requests in all workers. Only that member can ask."""

from collections.abc import Sequence

import pytest

from gossip.drain.protocol import CUT, DRAINED, LAST
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.wire.messages import Alive
from lb.drain.leave_progress import IDLE_POLLS, LeaveProgress
from lb.drain.responder import is_from
from lb.policy.usage import ServerUsage, Traffic, Usage

MINE, OTHER, ELSEWHERE = ("web", "a"), ("web", "b"), ("api", "c")
UP, IDLE = ServerUsage(Traffic.ACTIVE), ServerUsage(Traffic.DRAINED)


def status_after(polls: Sequence[Usage]) -> tuple[bytes, bool]:
    """Return the status after `polls`, and whether clients with a sticky session were noticed."""
    leave = LeaveProgress("a", frozenset([MINE]), 60.0, 0.0)
    for usage in polls:
        leave.observe(usage)
    return leave.status, leave.sticky_clients.were_seen


def test_a_server_is_drained_when_several_polls_find_no_request() -> None:
    idle = {MINE: IDLE, OTHER: UP}
    assert status_after([idle] * (IDLE_POLLS - 1)) == (CUT + b" 0", False)
    assert status_after([idle] * IDLE_POLLS) == (DRAINED, False)


def test_requests_of_old_workers_count() -> None:
    usage = {MINE: ServerUsage(Traffic.DRAINED, requests=3, old_requests=4), OTHER: UP}
    assert status_after([usage] * IDLE_POLLS) == (CUT + b" 7", False)


@pytest.mark.parametrize("other", [Traffic.DOWN, Traffic.NO_WEIGHT, Traffic.STANDBY])
def test_a_server_is_the_last_one_if_no_other_server_of_its_backend_gets_requests(other: Traffic) -> None:
    assert status_after([{MINE: UP, OTHER: ServerUsage(other), ELSEWHERE: UP}] * IDLE_POLLS) == (LAST, False)
    assert status_after([{MINE: UP, OTHER: UP}] * IDLE_POLLS) == (CUT + b" 0", False)


def test_a_service_without_another_server_does_not_delay_the_other_services() -> None:
    shop, admin = ("shop", "a"), ("admin", "a")
    leave = LeaveProgress("a", frozenset([shop, admin]), 60.0, 0.0, is_deploy=True)
    leave.sole_server_in = frozenset(["admin"])
    others = {("shop", "b"): UP, admin: UP}
    leave.observe({shop: UP, **others})
    assert not leave.is_final(30.0)
    leave.observe({shop: ServerUsage(Traffic.DRAINED, requests=2), **others})
    assert not leave.is_final(30.0), "two requests are left"
    leave.observe({shop: IDLE, **others})
    assert (leave.is_final(30.0), leave.response("")) == (True, LAST)


def test_more_responses_than_requests_in_flight_mean_sticky_clients() -> None:
    def after(responses: int) -> Usage:
        return {MINE: ServerUsage(Traffic.DRAINED, requests=2, responses=responses), OTHER: UP}

    assert status_after([after(10), after(12)]) == (CUT + b" 2", False)
    assert status_after([after(10), after(13)]) == (CUT + b" 2", True)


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
    assert is_from(member, IncomingQuery(1, 1, "lb-drain", b"", "a", addr, port, 0, 9.0)) is expected
