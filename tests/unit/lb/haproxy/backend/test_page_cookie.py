"""Where `page_cookie` applies, and what it leaves unchanged."""

import re

import pytest

from gossip.errors import ConfigError
from lb.haproxy.backend.choices import affinity_of
from lb.haproxy.backend.cookies.page import SERVER
from lb.haproxy.backend.old_worker_routing import use_server_rule
from lb.haproxy.backend.traits import read_traits
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.policy.traffic.inputs import Affinity
from tests.unit.lb.render.backend_harness import PLAN, WAITS, generated

PAGE = {"page_cookie": "p"}


def lines_of(config, backend):
    return [" ".join(line.words) for line in config.proxies[backend].effective_lines]


def lines_without_page_rules(config, backend):
    for_old_workers = use_server_rule(backend, SERVER), use_server_rule(backend)
    lines = (line.replace(*for_old_workers) for line in lines_of(config, backend))
    return [line for line in lines if "lb_page" not in line and line != "option redispatch -1"]


@pytest.mark.parametrize("general", [{}, WAITS])
def test_key_adds_only_its_own_rules_and_no_affinity(general):
    with_key, without = generated(PAGE, **general), generated({}, **general)
    for name in without.proxies:
        assert lines_without_page_rules(with_key, name) == lines_without_page_rules(without, name)
    assert affinity_of(with_key.proxies["api"]) is Affinity.NONE
    assert read_traits(with_key, "api").has_sessions


@pytest.mark.parametrize(
    ("own", "general", "expected"),
    [
        (PAGE, WAITS, ["1", "-1"]),
        ({}, WAITS, ["1"]),
        (PAGE, {}, ["1"]),
        (PAGE | {"lines": ("default-server fall 9",)}, WAITS, ["1"]),
        (PAGE | {"lines": ("retry-on all-retryable-errors",)}, WAITS, ["1"]),
        (PAGE | {"lines": ("balance source",)}, WAITS, ["1", "-1"]),
        (PAGE, WAITS | {"defaults_lines": ("option redispatch 2",)}, ["1", "2"]),
        (PAGE, WAITS | {"defaults_lines": ("no option redispatch",)}, ["1", "redispatch"]),
    ],
)
def test_file_is_retried_at_its_server_only_if_that_delays_no_failover(own, general, expected):
    lines = lines_of(generated(own, **general), "api")
    assert [line.split()[-1] for line in lines if "option redispatch" in line] == expected


@pytest.mark.parametrize(
    ("own", "general", "expected"),
    [
        (PAGE, {}, ["p=", ""]),
        ({}, PAGE, ["p_api=", "p_web="]),
        ({"page_cookie": ""}, PAGE, ["", "p="]),
        ({"tcp_listen": (":5432",)}, PAGE, ["", "p="]),
        ({"sticky_cookie": "s"}, PAGE, ["s insert", "p="]),
        (PAGE, {"sticky_cookie": "s"}, ["p=", "s insert"]),
        (PAGE, {"sticky_cookie": "p"}, ["p_api=", "p_web insert"]),
    ],
)
def test_each_backend_has_at_most_one_cookie_with_its_own_name(own, general, expected):
    texts = ("\n".join(lines_of(generated(own, **general), name)) for name in ("api", "web"))
    assert ["".join(re.findall(r"\w+=(?=%s;)|\w+ insert", text)) for text in texts] == expected


@pytest.mark.parametrize(
    ("table", "keys", "message"),
    [
        (
            BackendSettings,
            {"sticky_cookie": "s"},
            "page_cookie 'p' cannot be combined with sticky_cookie 's'",
        ),
        (RenderConfig, {"sticky_cookie": "s"}, "cannot be combined"),
        (BackendSettings, {"tcp_listen": (":5432",)}, "page_cookie needs HTTP"),
        (BackendSettings, {"page_cookie": "a'b"}, "page_cookie"),
        (RenderConfig, {"page_cookie": "%s"}, "page_cookie"),
    ],
)
def test_invalid_table_is_rejected(table, keys, message):
    with pytest.raises(ConfigError, match=message):
        table(**PAGE | keys)


def test_template_must_print_the_rule_that_follows_the_cookie():
    template = default_template().replace("backend.cookie_server_rules", "[]")
    with pytest.raises(ConfigError, match="page_cookie has no effect on the template"):
        Renderer(RenderConfig(**PAGE), template).render(PLAN)


@pytest.mark.parametrize(("line", "rules_above"), [("http-request deny", 0), ("use-server a if TRUE", 2)])
def test_server_rules_precede_only_the_server_rules_of_the_operator(line, rules_above):
    config = RenderConfig(backend={"api": BackendSettings(lines=(line,), **PAGE)})
    backend = Renderer(config).render(PLAN).decode().partition("\nbackend api")[2]
    assert backend.partition(line)[0].count("use-server") == rules_above
