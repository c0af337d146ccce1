"""The slots of an old worker's map.

tests/unit/properties/test_old_worker_routing.py checks which requests are rerouted.
"""

from collections import Counter

import pytest

from lb.haproxy.backend.old_worker_routing import count_slots, map_entries
from lb.policy.view import Check, CheckState, ServerName, ServerView, Traffic

UP, DRAINED = ServerView(Traffic.ACTIVE), ServerView(Traffic.DRAINED)


def servers(*views, backend="web"):
    """Return the servers s0, s1 and so on."""
    return {ServerName(backend, f"s{number}"): view for number, view in enumerate(views)}


def map_of(old, current):
    return dict(line.split() for line in map_entries(old, current))


def slots_by_server(old, current):
    return Counter(server for key, server in map_of(old, current).items() if "/slot/" in key)


@pytest.mark.parametrize(("size", "slots"), [(0, 40), (20, 40), (21, 42)])
def test_largest_backend_gets_two_slots_for_each_server_and_at_least_40(size, slots):
    assert count_slots(servers(*[UP] * size) | servers(*[UP] * (size // 2), backend="api")) == slots


@pytest.mark.parametrize(
    ("weights", "slots"),
    [((1, 3), {"s1": 10, "s2": 30}), ((1, 100), {"s2": 40}), ((100, 100), {"s1": 20, "s2": 20})],
)
def test_slots_follow_the_weights_of_the_current_worker(weights, slots):
    current = servers(DRAINED, *(ServerView(Traffic.ACTIVE, weight=weight) for weight in weights))
    assert slots_by_server(servers(UP, UP, UP), current) == slots


def test_every_slot_leads_to_the_waiting_listener_if_no_shared_server_is_left():
    assert slots_by_server(servers(UP), servers(DRAINED, UP)) == {"lb:wait": 40}


def test_backend_on_which_the_workers_agree_has_no_entries():
    assert map_of(servers(UP, DRAINED), servers(UP, DRAINED)) == {}


def test_backend_that_the_current_worker_lacks_has_no_entries():
    assert map_of(servers(UP), servers(UP, backend="api")) == {}


@pytest.mark.parametrize(("traffic", "outdated"), [(Traffic.DOWN, "crash"), (Traffic.DRAINED, "balancing")])
def test_one_refused_check_is_a_crash_only_once_the_server_is_down(traffic, outdated):
    refusing = ServerView(traffic, check=Check(CheckState.REFUSED))
    assert map_of(servers(UP, UP), servers(refusing, UP))["web"] == outdated
