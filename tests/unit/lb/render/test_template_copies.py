"""A copy of the last release's template works. A copy that lacks a part never loses a setting silently."""

import re

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.render_config import RenderConfig, with_routes
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import parse_routes
from tests.support.rendering import RELEASED_TEMPLATE
from tests.unit.lb.render.backend_harness import PLAN

SITE = with_routes(
    RenderConfig(
        trusted_proxies=("192.0.2.0/24",),
        wait_for_server="30s",
        health_check_interval="500ms",
        backend={
            "web": BackendSettings(page_cookie="P", health_check="/up", health_check_host="a.example"),
            "api": BackendSettings(sticky_cookie="S", basic_auth=("ann:sesame",), lines=("retries 0",)),
        },
    ),
    parse_routes({"a.example": "web", "a.example/api": "api"}, ("web", "api")),
)


def without(variable):
    """Return the built-in template as it would be in a copy from before `variable` existed."""
    template, count = re.subn(rf"\b{re.escape(variable)}\b", "[]", default_template())
    assert count
    return template


def proxy_lines(renderer):
    found = parse_config(renderer.render(PLAN)).sections
    return [line.words for each in found if each.keyword not in ("global", "defaults") for line in each.lines]


def test_copy_of_the_last_release_gets_the_same_frontends_and_backends_as_a_new_copy():
    copy = Renderer(SITE, RELEASED_TEMPLATE.read_text())
    assert proxy_lines(copy) == proxy_lines(Renderer(SITE, f"{default_template()}# a copy\n"))
    assert copy.unused_keys() == []


@pytest.mark.parametrize(
    "variable",
    [
        *("frontend.rules", "route_lookup", "route_table", "global_defaults"),
        *("backend.rules", "backend.cookie_server_rules", "backend.lines", "backend.affinity_lines"),
    ],
)
def test_copy_is_rejected_with_the_variable_that_it_lacks(variable):
    with pytest.raises(ConfigError, match=variable):
        Renderer(SITE, without(variable)).render(PLAN)


def test_copy_that_would_let_clients_forge_headers_is_rejected_without_any_setting():
    with pytest.raises(ConfigError, match=r"clients could forge X-Forwarded-For: use frontend\.rules"):
        Renderer(RenderConfig(), without("frontend.rules"))


def test_copy_with_a_rule_for_each_route_is_rejected():
    loop = (
        "{% for route in config.routes %}\n use_backend {{ route.backend }} if {{ route.condition|safe }}\n"
    )
    template = without("route_lookup").replace(
        "    default_backend {{ f", loop + "{% endfor %}\n default_backend {{ f"
    )
    with pytest.raises(ConfigError, match="routes have no effect on the template"):
        Renderer(SITE, template)


def test_copy_with_a_fixed_interval_is_rejected_even_if_the_setting_has_that_value():
    with pytest.raises(ConfigError, match="health_check_interval has no effect"):
        Renderer(SITE, default_template().replace("{{ config.health_check_interval }}", "500ms"))


def test_copy_without_the_headers_of_the_health_check_is_reported():
    unused = Renderer(SITE, without("backend.check_rules")).unused_keys()
    assert unused == ["health_check_host or health_check_https in [lb.backend.web]"]


def test_copy_without_a_part_that_no_setting_needs_works():
    assert Renderer(RenderConfig(), without("backend.affinity_lines")).render(PLAN)
