"""Which removed servers the load balancer keeps in maintenance, and for how long."""

import pytest

from lb.policy.absent_servers import KEEP_TIME, MAX_SERVERS, AbsentServers
from lb.policy.decision import Reason
from lb.policy.plan import Registration
from tests.unit.lb.policy.harness import A, step


def kept(*steps, now=0.0):
    absent = AbsentServers()
    for each in steps:
        absent.note_step(each, 0.0)
    return {server.member for server in absent.at(now)}


FAILURE, RETURN = step([A], [], Reason.FAILED), step([], [A], Reason.ARRIVED)


def test_a_server_is_kept_for_a_limited_time_and_only_after_a_failure():
    assert kept(FAILURE, now=KEEP_TIME - 1) == {"a"}
    assert kept(FAILURE, now=KEEP_TIME) == set()
    assert kept(FAILURE, RETURN) == {"a"}
    assert kept(FAILURE, RETURN, step([A], [], Reason.LEFT)) == set()


@pytest.mark.parametrize(
    ("new", "members"),
    [
        pytest.param(
            Registration("api", "b", "10.0.0.1", 80, 100), set(), id="another member at its address"
        ),
        pytest.param(Registration("web", "a", "10.0.0.2", 80, 100), set(), id="its name at another address"),
        pytest.param(
            Registration("api", "a", "10.0.0.1", 80, 100), {"a"}, id="another service of its member"
        ),
        pytest.param(Registration("web", "b", "10.0.0.2", 80, 100), {"a"}, id="an unrelated server"),
    ],
)
def test_a_reused_address_or_name_is_freed_at_once(new, members):
    assert kept(FAILURE, step([], [new], Reason.ARRIVED)) == members


def test_only_the_most_recently_removed_servers_are_kept():
    others = [Registration("web", f"web-{port}", "10.0.0.2", port, 100) for port in range(1, MAX_SERVERS + 1)]
    assert kept(FAILURE, step(others, [], Reason.FAILED)) == {each.member for each in others}
