"""Which settings a reload applies, which it rejects, and in which order."""

import re

import pytest

from gossip.errors import ConfigError
from gossip.serf.members import MemberStatus
from lb.policy.members import read_member
from lb.policy.plan import MemberFact
from lb.site.reload import check_members_stay, reloaded_settings
from tests.integration.lb.site.site_harness import ADMIN, OWN, SHOP

ONE_ROUTE = {"routes": {SHOP: "shop"}}
TWO_ROUTES = {"routes": {SHOP: "shop", ADMIN: "admin"}}
BY_ROLE = {"role": "backend", "port": "8000"}


def test_reload_applies_live_settings_and_keeps_those_that_need_a_restart(host):
    fresh = host.settings(health_check="/up", role="app")
    assert reloaded_settings(host.settings(), fresh) == host.settings(health_check="/up")


def test_reload_applies_new_routes(host):
    fresh = host.settings(**TWO_ROUTES)
    assert reloaded_settings(host.settings(**ONE_ROUTE), fresh) == fresh


@pytest.mark.parametrize(
    ("changes", "keys"),
    [
        ({**ONE_ROUTE, "role": "app"}, "routes and role"),
        ({"backends": ("app",), "default_port": 80}, "backends and default_port"),
    ],
)
def test_new_routing_is_never_combined_with_the_old_choice_of_servers(host, changes, keys):
    with pytest.raises(ConfigError, match=f"^{keys} must change together"):
        reloaded_settings(host.settings(), host.settings(**changes))


@pytest.mark.parametrize(
    ("fresh", "tags", "is_rejected"),
    [
        pytest.param(TWO_ROUTES, BY_ROLE, True, id="the new backend sorts first"),
        pytest.param(ONE_ROUTE, BY_ROLE, False, id="no change"),
        pytest.param(TWO_ROUTES, {"svc.shop": "8000"}, False, id="the member names its backend"),
        pytest.param(TWO_ROUTES, {"role": "lb"}, False, id="the member is not a server"),
        pytest.param({**TWO_ROUTES, "backend_tag": "pool"}, BY_ROLE, False, id="a tag names the backend"),
        pytest.param({**TWO_ROUTES, "backends": ("admin", "shop")}, BY_ROLE, False, id="an explicit order"),
        pytest.param({"routes": {SHOP: "shop", "*": "admin"}}, BY_ROLE, False, id="a route for all hosts"),
        pytest.param({"routes": {SHOP: "admin"}}, BY_ROLE, False, id="the backend is renamed"),
    ],
)
def test_new_route_must_not_take_the_members_of_another_route_by_accident(host, fresh, tags, is_rejected):
    running = host.settings(**ONE_ROUTE)
    members = [read_member(MemberFact("app-1", MemberStatus.ALIVE, "10.0.0.1", tags), 0.0, running.plan())]
    if is_rejected:
        advice = 'would move from shop to admin: set backends = ["shop", "admin"]'
        with pytest.raises(ConfigError, match=re.escape(advice)):
            check_members_stay(running, host.settings(**fresh), members)
    else:
        check_members_stay(running, host.settings(**fresh), members)


def test_new_backend_gets_its_health_check_before_its_route(host):
    running = host.generated('backend.shop.balance = "leastconn"', **ONE_ROUTE)
    fresh = host.generated(
        'backend.shop.balance = "first"\nbackend.web.health_check = "/up"',
        routes={SHOP: "shop", "www.example.com": "web"},
    )
    interim = running.interim_settings(fresh)
    assert interim.routes == running.settings.routes
    assert interim.backends == ("shop", "web")
    assert interim.backend["shop"].balance == "leastconn"
    assert interim.backend["web"] == fresh.renderer.config.backend["web"]
    assert interim.backend["web"].health_check_host == "www.example.com"


def test_new_default_backend_is_added_before_it_gets_requests(host):
    interim = host.generated().interim_settings(host.generated(backends=("app", "web")))
    assert interim.backends == ("web", "app")


@pytest.mark.parametrize(
    "fresh",
    [
        pytest.param(lambda host: host.generated(backends=("web", "app")), id="no request moves"),
        pytest.param(lambda host: host.generated(routes={SHOP: "web"}), id="no new backend"),
        pytest.param(
            lambda host: host.in_place(own=f"{OWN}backend app\n", backends=("app", "web")),
            id="the operator's file does the routing",
        ),
    ],
)
def test_other_reloads_take_one_step(host, fresh):
    assert host.generated().interim_settings(fresh(host)) is None
