"""Address reuse: each address has one server, and requests never reach the wrong application."""

import math

import pytest
from msgspec.structs import replace

from lb.policy.decision import Change, Note, Reason, Topic
from lb.policy.health import Health
from lb.policy.server_set import POLL_INTERVAL
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, registration

# --- another member at the address of a departed member


@pytest.mark.parametrize("status", [FAILED, LEFT, LEAVING])
def test_new_server_replaces_a_departed_server_at_the_same_address_in_one_change(status):
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", status)
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    ((_, decision),) = lb.swaps
    assert decision.members == (registration("web-2"), registration("web-3", 1))
    assert set(decision.changes) == {
        Change("web-1", Reason.REPLACED, "web-3", "web"),
        Change("web-3", Reason.ARRIVED, "", "web"),
    }


@pytest.mark.parametrize("status", [FAILED, LEFT])
def test_new_server_at_the_same_address_replaces_even_the_last_server(status):
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.observe("web-1", status)
    lb.advance(60.0)
    lb.observe("web-2", ALIVE, registration("web-2", 1))
    assert (lb.servers, lb.state) == (["web-2"], "observing")


def test_fallback_server_stays_in_rotation_until_the_replacement_is_up():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.set.observe([MemberObservation("web-1", LEFT), MemberObservation("web-2", LEFT)], lb.now)
    lb.poll()
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    lb.advance(3.0)
    assert lb.servers == ["web-2", "web-3"]
    lb.up.add("web-3")
    lb.advance(POLL_INTERVAL)
    assert lb.servers == ["web-3"]


@pytest.mark.parametrize(
    "asked", [None, registration("web-9", backend="api"), registration("web-9", port=81)]
)
@pytest.mark.parametrize("others", [(), ("web-2",)])
def test_failed_server_is_removed_when_another_member_has_its_address(asked, others):
    lb = Balancer("web-1", *others)
    lb.up = {"web-1", *others, "web-9"}  # the new server responds on the same port
    lb.observe("web-1", FAILED)
    lb.advance(10)
    assert "web-1" in lb.servers  # kept for as long as only its agent may have failed
    lb.successors = {"web-1": "web-9"}
    lb.observe("web-9", ALIVE, asked)
    assert "web-1" not in lb.servers
    change = next(c for _, decision in lb.swaps for c in decision.changes if c.member == "web-1")
    assert (change.reason, change.successor) == (Reason.REPLACED, "web-9")


def test_service_on_another_host_is_kept_when_its_agents_address_is_taken_over():
    elsewhere = replace(registration("web-1"), host="10.0.0.9")
    lb = Balancer()
    lb.up = {"web-1"}
    lb.observe("web-1", ALIVE, elsewhere)
    lb.successors = {"web-1": "db-1"}
    lb.suspects = {"web-1"}
    lb.advance(2.0)
    assert lb.servers == ["web-1"]
    lb.suspects = set()
    lb.observe("web-1", FAILED)
    lb.advance(10.0)
    assert lb.servers == ["web-1"]


def test_last_server_is_removed_when_another_member_has_its_address():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.observe("web-1", LEFT)
    lb.advance(10.0)
    assert lb.servers == ["web-1"]
    lb.successors = {"web-1": "db-1"}
    lb.advance(2.0)
    assert lb.servers == []


def test_member_that_returns_before_its_address_is_taken_keeps_its_server():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", FAILED)
    lb.successors = {"web-1": "web-9"}
    lb.observe("web-1", ALIVE)
    lb.advance(5)
    assert lb.servers == ["web-1", "web-2"]
    assert lb.swaps == []


# --- another application at the address of the last server


def container(member, port, backend="web"):
    return replace(registration(member, port, backend=backend), instance=str(port))


def test_a_withdrawn_container_is_drained_and_removed_although_it_is_the_last_server():
    lb = Balancer()
    lb.observe("host", ALIVE, container("host", 1))
    lb.advance(5.0)
    lb.observe("host", ALIVE, None)
    assert lb.draining == set(lb.servers)
    lb.advance(1.0)
    assert lb.servers == []


@pytest.mark.parametrize("status", [FAILED, LEFT])
def test_a_withdrawn_container_does_not_serve_again_when_its_agent_stops(status):
    lb = Balancer()
    lb.up = {"host"}
    lb.observe("host", ALIVE, container("host", 1))
    lb.advance(5.0)
    lb.observe("host", ALIVE, None)
    lb.observe("host", status, None)
    assert lb.draining == set(lb.servers)
    lb.advance(1.0)
    assert lb.servers == []


@pytest.mark.parametrize("status", [LEAVING, FAILED])
def test_old_tags_of_a_stopping_agent_do_not_bring_a_withdrawn_container_back(status):
    lb = Balancer()
    lb.up = {"host"}
    lb.observe("host", ALIVE, container("host", 1))
    lb.advance(5.0)
    lb.observe("host", ALIVE, None)
    lb.observe("host", status, container("host", 1))
    lb.advance(1.0)
    assert lb.servers == []


@pytest.mark.parametrize("status", [LEAVING, LEFT, FAILED])
def test_only_a_live_agent_can_withdraw_the_last_container(status):
    lb = Balancer()
    lb.up = {"host"}
    lb.observe("host", ALIVE, container("host", 1))
    lb.advance(5.0)
    lb.observe("host", status, None)
    lb.advance(5.0)
    assert (lb.servers, lb.draining) == (["host"], set())


def test_a_container_that_is_advertised_again_serves_again():
    lb = Balancer()
    for advertised in (container("host", 1), None, container("host", 1)):
        lb.observe("host", ALIVE, advertised)
    lb.advance(5.0)
    assert (lb.servers, lb.draining) == (["host"], set())


def test_the_last_server_is_removed_when_its_port_is_advertised_for_a_service_without_a_backend():
    lb = Balancer("web-1")
    lb.set.observe(
        [MemberObservation("web-1", ALIVE, service_addresses=frozenset({("10.0.0.1", 1)}))], lb.now
    )
    lb.advance(1.0)
    assert lb.servers == []


@pytest.mark.parametrize("status", [FAILED, LEFT, LEAVING])
@pytest.mark.parametrize("is_first", [False, True])
def test_the_last_server_is_removed_when_another_backend_has_its_address(status, is_first):
    lb = Balancer("web-1")
    lb.up = {"web-1", "api-1"}
    news = [("web-1", status), ("api-1", ALIVE, registration("api-1", backend="api"))]
    for each in reversed(news) if is_first else news:
        lb.observe(*each)
        lb.advance(1.0)
    assert lb.servers == ["api-1"]


def test_a_process_that_serves_two_backends_keeps_both_servers_while_one_service_is_drained():
    both = (registration("web-1", backend="api"), registration("web-1"))
    lb = Balancer()
    lb.observe("web-1", ALIVE, *both)
    lb.set.observe([MemberObservation("web-1", ALIVE, both, drained_backends=frozenset({"web"}))], lb.now)
    lb.advance(5.0)
    assert lb.set.lines == both


def test_the_last_server_is_replaced_when_its_member_moves_the_port_to_another_backend():
    lb = Balancer("web-1")
    lb.observe("web-1", ALIVE, registration("web-1", backend="api"))
    assert lb.set.lines == (registration("web-1", backend="api"),)


def test_a_server_moves_at_once_when_another_backend_takes_its_old_port():
    lb = Balancer("web-1")
    moved = (registration("web-1", backend="api"), registration("web-1", 9))
    lb.observe("web-1", ALIVE, *moved)
    assert lb.set.lines == moved


def test_the_last_server_of_a_member_that_left_does_not_return_after_its_process_has_stopped():
    lb = Balancer("web-1")
    lb.observe("web-1", LEFT)
    lb.advance(1.0)
    lb.up = {"web-1"}  # another application listens at the address now
    lb.advance(1.0)
    assert lb.servers == []


# --- two live members that advertise the same address


def test_address_of_two_live_members_is_disputed_until_one_of_them_is_gone():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    lb.advance(10.0)
    assert lb.servers == ["web-1", "web-2"]
    assert lb.notes == (Note("web-3", Topic.DISPUTED, "web-1"),)
    assert (lb.state, lb.set.next_deadline()) == ("observing", math.inf)
    lb.observe("web-1", FAILED)
    assert lb.servers == ["web-2", "web-3"]


def test_replaced_member_that_returns_does_not_get_its_address_back():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", FAILED)
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    lb.observe("web-1", ALIVE)
    lb.advance(60.0)
    assert lb.servers == ["web-2", "web-3"]
    assert lb.notes == (Note("web-1", Topic.DISPUTED, "web-3"),)


def test_same_address_in_another_backend_is_not_a_conflict():
    lb = Balancer("web-1")
    lb.observe("api-1", ALIVE, registration("api-1", backend="api"))
    assert lb.servers == ["api-1", "web-1"]


# --- moves


def test_healthy_server_does_not_move_to_an_address_that_refuses_connections():
    lb = Balancer("web-1", "web-2")
    for member, port in (("web-1", 8), ("web-2", 9)):
        lb.observe(member, ALIVE, registration(member, port))
    lb.advance(120.0)
    assert (lb.state, lb.swaps) == ("waiting(moving)", [])
    assert lb.set.moves == (registration("web-1", 8), registration("web-2", 9))
    assert lb.set.kept == ("web-1", "web-2")
    assert lb.set.needs_health(lb.inputs)
    assert lb.notes == (Note("web-1", Topic.MOVING, "10.0.0.1 8"), Note("web-2", Topic.MOVING, "10.0.0.1 9"))
    for member in ("web-1", "web-2"):
        lb.observe(member, ALIVE)
    assert (lb.state, lb.notes) == ("observing", ())


@pytest.mark.parametrize("word", [Health.UP, Health.UNKNOWN, Health.UNCHECKED])
def test_server_moves_when_its_new_address_accepts_connections(word):
    lb = Balancer("web-1")
    lb.healths = {"web-1": word}
    lb.observe("web-1", ALIVE, registration("web-1", 9))
    lb.advance(10.0)
    assert lb.swaps == []
    lb.answering = {("10.0.0.1", 9)}
    lb.advance(1.0)
    assert lb.set.lines == (registration("web-1", 9),)


def test_server_moves_at_once_when_it_is_down_at_its_old_address():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-2"}
    lb.observe("web-1", ALIVE, registration("web-1", 9))
    assert lb.set.lines == (registration("web-1", 9), registration("web-2"))


def test_two_servers_can_exchange_their_addresses_in_one_change():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", ALIVE, registration("web-1", 2))
    lb.answering = {("10.0.0.1", 1), ("10.0.0.1", 2)}
    lb.observe("web-2", ALIVE, registration("web-2", 1))
    lb.advance(1.0)
    assert lb.set.lines == (registration("web-1", 2), registration("web-2", 1))
    assert lb.changed == [["web-1", "web-2"]]


def test_server_that_cannot_move_keeps_its_old_address():
    lb = Balancer("web-1", "web-2")
    lb.answering = {("10.0.0.1", 2)}
    lb.observe("web-1", ALIVE, registration("web-1", 2))
    lb.advance(5.0)
    assert (lb.swaps, lb.notes[0]) == ([], Note("web-1", Topic.DISPUTED, "web-2"))


def test_server_that_cannot_move_is_removed_if_its_old_address_was_taken():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    lb.advance(0.1)
    lb.observe("web-1", ALIVE, registration("web-1", 2))
    lb.answering = {("10.0.0.1", 1), ("10.0.0.1", 2)}
    lb.advance(2.0)
    assert lb.set.lines == (registration("web-2"), registration("web-3", 1))
    assert Change("web-1", Reason.REPLACED, "", "web") in lb.swaps[0][1].changes
    assert lb.notes == (Note("web-1", Topic.DISPUTED, "web-2"),)


def test_suspects_server_is_removed_early_when_another_agent_has_its_address():
    lb = Balancer("web-1", "web-2")
    lb.suspects, lb.successors = {"web-1"}, {"web-1": "db-1"}
    lb.poll()
    assert lb.servers == ["web-2"]
    lb.suspects, lb.successors = set(), {}
    lb.poll()
    lb.advance(1.0)
    assert lb.servers == ["web-1", "web-2"]
