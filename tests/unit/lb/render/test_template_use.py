"""A custom template is judged by the file that it renders, and not by its text."""

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import server_options
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.render_config import RenderConfig, with_routes
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import parse_routes
from tests.unit.lb.render.backend_harness import PLAN, STICKY, WAITS

LOOP = (
    '{% for line in backend.lines %}\n{% if loop.first %}\n    # Your setting "lines".\n{% endif %}\n'
    "    {{ line|safe }}\n{% endfor %}\n"
)
ALLOW_LIST = "http-request deny unless { src 10.0.0.0/8 }"
RESTRICTED = RenderConfig(backend={"api": BackendSettings(lines=(ALLOW_LIST,))})
END_OF_DEFAULTS = "{% for line in config.defaults_lines %}"


def edited(old, new):
    assert old in default_template()
    return default_template().replace(old, new)


@pytest.mark.parametrize(
    "loop",
    [
        "{# " + LOOP + " #}\n",
        "# backend.lines\n",
        LOOP.replace("{{", "# {{"),
        "{% if false %}\n" + LOOP + "{% endif %}\n",
        "{% if backend.name == 'web' %}\n" + LOOP + "{% endif %}\n",
    ],
)
def test_disabled_address_list_is_reported(loop):
    assert Renderer(RESTRICTED, edited(LOOP, loop)).unused_keys() == ["lines in [lb.backend.api]"]


def test_disabled_password_is_rejected():
    config = RenderConfig(backend={"api": BackendSettings(basic_auth=("a:b",))})
    with pytest.raises(ConfigError, match=r"basic_auth in .* has no effect"):
        Renderer(config, edited("{{ rule|", "# {{ rule|"))


def test_template_without_the_variable_of_an_address_list_is_rejected():
    with pytest.raises(ConfigError, match=r"lines in \[lb.backend.api\] has no effect"):
        Renderer(RESTRICTED, edited(LOOP, ""))


def test_template_may_spell_a_variable_differently():
    assert ALLOW_LIST.encode() in Renderer(RESTRICTED, edited("backend.lines", "backend['lines']")).render(
        PLAN
    )


def test_general_key_in_a_comment_is_unused():
    config = RenderConfig(written_keys=("hard_stop_after", "balance", "timeout_client", "user"))
    assert Renderer(
        config, edited("{{ config.hard_stop_after }}", "1m # config.hard_stop_after")
    ).unused_keys() == ["hard_stop_after"]


def test_routes_and_timeouts_need_their_variables():
    config = RenderConfig(backend={"api": BackendSettings(timeout_server="9s")})
    config = with_routes(config, parse_routes({"/api": "api"}, ["api"]))
    assert b"timeout server 9s" in Renderer(config, default_template() + "# edited\n").render(PLAN)
    for line, key in (("timeout {{ name", "timeout_server in [lb.backend.api]"), ("{{ rule|", "[lb.routes]")):
        renderer = Renderer(config, edited(line, f"# {line}"))
        assert renderer.render(PLAN)
        assert renderer.unused_keys() == [key]


def test_template_is_judged_with_a_sample_backend_if_the_settings_name_none():
    config = RenderConfig(frontends=(), health_check="/healthz")
    assert Renderer(config, edited(LOOP, "")).unused_keys() == []


def test_template_that_needs_all_backends_is_judged_when_they_are_known():
    config = RenderConfig(backend={"web": BackendSettings(lines=(ALLOW_LIST,))})
    renderer = Renderer(config, edited(LOOP, "# {{ backends[1].name }}\n"))
    with pytest.raises(ConfigError, match="has no effect"):
        renderer.render(PLAN)


def test_template_that_prints_only_some_rules_cannot_drop_a_password():
    config = RenderConfig(backend={"api": BackendSettings(basic_auth=("a:b",))})
    with pytest.raises(ConfigError, match="basic_auth has no effect"):
        Renderer(config, edited("in backend.rules", "in backend.rules if 'realm' not in rule")).render(PLAN)


@pytest.mark.parametrize(
    "expression",
    [
        "backend.balance or 'first'",
        "backend.balance|default('first', true)",
        "'random' if backend.balance == 'random' else 'first'",
    ],
)
def test_setting_may_equal_the_default_of_the_template(expression):
    config = RenderConfig(backend={"api": BackendSettings(balance="first")})
    assert b"balance first" in Renderer(config, edited("backend.balance", expression)).render(PLAN)


def with_default(line, settings):
    template = edited(END_OF_DEFAULTS, f"    {line}\n{END_OF_DEFAULTS}")
    return parse_config(Renderer(RenderConfig(**settings), template).render(PLAN)).proxies["api"]


@pytest.mark.parametrize("settings", [STICKY, WAITS, STICKY | WAITS])
def test_added_lines_do_not_override_the_values_of_a_template(settings):
    for line in ("timeout queue 60s", "timeout tarpit 9s", "timeout connect 2s", "option redispatch 2"):
        assert " ".join(with_default(line, settings).find(*line.split()[:2]).words) == line
    options = server_options(with_default("default-server observe layer7", settings).default_options)
    assert options["observe"] == "layer7"


def test_one_failed_connection_does_not_close_all_sessions_of_a_server():
    assert (
        "mark-down"
        not in with_default("default-server on-marked-down shutdown-sessions", WAITS).default_options
    )


def test_cookie_in_a_template_counts_as_affinity():
    assert with_default("cookie SRV insert dynamic", {}).find("option", "redispatch").words[-1] == "-1"
