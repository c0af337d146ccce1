"""Which drained servers go into maintenance, and how they come back."""

import pytest

from lb.policy.holds import BackendTraits, HeldServers, WantedStates, wanted_states
from lb.policy.plan import PlanConfig, Registration, make_plan
from tests.unit.lb.queries.harness import Balancer

[SERVER] = make_plan([Registration("web", "a", "10.0.0.1", 80, 100)], PlanConfig()).plan.servers


@pytest.mark.parametrize(
    ("held", "traits", "wanted"),
    [
        ("servers", "", "maintenance"),
        ("servers", "may_abort_requests", "maintenance when_idle"),
        ("servers stopping", "may_abort_requests", "maintenance"),
        ("servers fallbacks", "", "maintenance must_pass"),
        ("servers fallbacks", "may_select_primary", "must_pass"),
        ("servers fallbacks", "may_select_primary has_sessions", "maintenance must_pass"),
        ("unresponsive leaving", "", ""),
        ("unresponsive", "has_sessions", "maintenance"),
        ("leaving", "has_sessions", "maintenance"),
        ("unknown", "", "undecided"),
        ("absent", "", "kept"),
        ("absent", "may_abort_requests", "kept when_idle"),
        ("absent", "requests_wait", "kept must_pass"),
    ],
)
def test_state_follows_from_the_hold_and_the_backend(held, traits, wanted):
    servers = HeldServers(**dict.fromkeys(held.split(), frozenset({SERVER})))
    backends = {"web": BackendTraits(**dict.fromkeys(traits.split(), True))}
    expected = WantedStates(**dict.fromkeys(wanted.split(), frozenset({SERVER.full_name})))
    assert wanted_states(servers, backends.__getitem__) == expected


def test_a_withdrawn_container_is_closed_to_sticky_clients_at_once():
    lb = Balancer(2, hosts={"a": {"svc.web": "10.9.0.1:80"}})
    lb.retag("a", {})
    assert [server.member for server in lb.decisions.held(lb.now).leaving] == ["a"]
