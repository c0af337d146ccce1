"""A backend with affinity gets the options that keep its clients on a silent server."""

import pytest

from lb.haproxy.backend.traits import read_traits
from lb.haproxy.config.parser import server_options
from lb.policy.holds import BackendTraits
from tests.unit.lb.render.backend_harness import STICKY, WAITS, generated, protection


@pytest.mark.parametrize(
    ("own", "general", "redispatch", "connect", "observe"),
    [
        ({}, {}, "1", "4s", "layer4"),
        (WAITS, {}, "1", "4s", "layer4"),
        (STICKY, {}, "-1", "4s", "none"),
        ({"lines": ("balance source",)}, {}, "-1", "4s", "none"),
        ({"lines": ("balance source",), "tcp_listen": (":5432",)}, {}, "-1", "4s", "none"),
        ({"lines": ("stick on src",)}, {}, "-1", "4s", "none"),
        (STICKY, {"defaults_lines": ("option redispatch 2",)}, "2", "4s", "none"),
        (STICKY, {"defaults_lines": ("default-server observe layer7",)}, "-1", "4s", "layer7"),
        (STICKY | WAITS, {}, "-1", "12s", "layer4"),
        (STICKY | WAITS | {"timeout_connect": "3s"}, {}, "-1", "3s", "layer4"),
        (STICKY | WAITS | {"timeout_connect": "4s"}, {}, "-1", "4s", "layer4"),
        (STICKY | WAITS, {"timeout_connect": "3s"}, "-1", "3s", "layer4"),
        (STICKY | WAITS, {"defaults_lines": ("timeout connect 3s",)}, "-1", "3s", "layer4"),
        (STICKY | WAITS, {"defaults_lines": ("default-server fall 9",)}, "-1", "4s", "none"),
    ],
)
def test_options_of_a_generated_backend(own, general, redispatch, connect, observe):
    proxy = generated(own, **general).proxies["api"]
    assert proxy.find("option", "redispatch").words[-1] == redispatch
    assert proxy.find("timeout", "connect").words[-1] == connect
    assert server_options(proxy.default_options)["observe"] == observe


def test_longer_connect_timeout_changes_no_other_timeout():
    proxy = generated(STICKY | WAITS, defaults_lines=("timeout queue 9s",)).proxies["api"]
    assert proxy.find("timeout", "queue").words[-1] == "9s"
    assert proxy.find("timeout", "tarpit").words[-1] == "4s"


@pytest.mark.parametrize("line", ["cookie SRV insert", "stick on src", "balance source"])
def test_options_of_a_user_managed_backend(line):
    added = protection(line).lines
    assert "option redispatch -1" in added
    assert "observe none" in added[-1]


def test_backend_that_shares_a_cookies_name_still_accepts_the_shared_cookie():
    rule = b"add-header Cookie SRV_api=%[req.cook(SRV)] if { req.cook(SRV) -m found } !{ req.cook(SRV_api) -m"
    assert rule in generated({}, **STICKY).content


def test_traits_are_read_from_the_configuration():
    config = generated(STICKY | WAITS)
    assert read_traits(config, "api") == BackendTraits(has_sessions=True, requests_wait=True)
    assert read_traits(config, "web") == read_traits(config, "unknown") == BackendTraits()
    assert read_traits(None, "api").may_abort_requests
    database = generated({"tcp_listen": (":5432",), "health_check": "GET /primary"})
    assert read_traits(database, "api").may_select_primary
