"""Which removed servers are closed to clients with a cookie, even while they have requests."""

import pytest
from msgspec.structs import replace

from lb.policy.decision import Reason
from lb.policy.misrouting_servers import CLOSE_TIME, MisroutingServers
from tests.unit.lb.policy.harness import A, step

CONTAINER = replace(A, instance="80")


def closed(*steps, now=0.0):
    servers = MisroutingServers()
    for each in steps:
        servers.note_step(each, 0.0)
    return {server.member for server in servers.at(now)}


@pytest.mark.parametrize(("server", "reason"), [(A, Reason.REPLACED), (CONTAINER, Reason.WITHDRAWN)])
def test_server_whose_address_is_given_away_is_closed_until_it_returns(server, reason):
    removal = step([server], [], reason)
    assert closed(removal) == {"a"}
    assert not closed(removal, now=CLOSE_TIME)
    assert not closed(removal, step([], [server], Reason.ARRIVED))


def test_other_changes_close_nothing():
    assert not closed(step([A], [], Reason.FAILED))
    assert not closed(step([CONTAINER], [replace(CONTAINER, weight=50)], Reason.CHANGED))
