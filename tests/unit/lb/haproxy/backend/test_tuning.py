"""Retry and health check options are added only where the operator has not set them."""

import re

import pytest

from lb.haproxy.config.managed_block import extract_managed_lines
from lb.haproxy.config.parser import server_options
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.settings.config import LbConfig
from tests.unit.lb.render.backend_harness import PLAN, protection
from tests.unit.lb.render.sample_configs import ORDINARY, rendered


@pytest.mark.parametrize(
    ("own", "ours"),
    [
        ("retries 1", "retries 3"),
        ("option redispatch", "option redispatch 1"),
        ("no option redispatch", "option redispatch 1"),
        ("retry-on none", "retry-on conn-failure"),
        ("timeout check 9s", "default-server"),
        ("no option srvtcpka", "option srvtcpka"),
    ],
)
def test_user_options_in_the_section_or_its_defaults_win(own: str, ours: str) -> None:
    assert any(line.startswith(ours) for line in protection().lines)
    for found in (protection(own), protection(defaults=f"mode http\n    {own}")):
        assert not any(line.startswith(ours) for line in found.lines)
        assert found.kept[0].startswith(f"{own} (line ")


@pytest.mark.parametrize(
    "own",
    [
        "inter 3s check",
        "fall 9",
        "rise 5",
        "downinter 9s",
        "observe layer7",
        "on-marked-down shutdown-sessions",
    ],
)
def test_a_tolerance_that_the_user_has_chosen_is_not_shortened(own: str) -> None:
    for found in (protection(f"default-server {own}"), protection(defaults=f"default-server {own}")):
        assert not any("default-server" in line for line in found.lines)
        (kept,) = found.kept
        assert kept.startswith(f"default-server {own} (line ")


def test_word_that_equals_a_timing_option_is_no_tolerance() -> None:
    assert protection("description the fall sale").lines == protection().lines


@pytest.mark.parametrize(
    "lines", [("option persist", "option redispatch"), ("mode tcp", "retry-on none", "option srvtcpka")]
)
def test_line_is_reported_as_kept_only_if_it_replaces_a_default(lines) -> None:
    assert protection(*lines).kept == ()


@pytest.mark.parametrize(
    "own",
    [
        "server old 10.0.0.9:80 check inter 3s fall 3",
        "server spare 10.0.0.9:80 check backup on-marked-down shutdown-sessions",
        "server-template old 3 app.internal:80 check inter 10s",
    ],
)
def test_a_tolerance_on_a_server_line_is_not_shortened(own: str) -> None:
    found = protection(own)
    assert not any(line.startswith("default-server") for line in found.lines)
    assert found.kept[0].startswith(own)


@pytest.mark.parametrize(
    ("own", "fastinter", "observe"),
    [
        ("inter 3s fall 3", "3s", "none"),
        ("fall 9", "2s", "none"),
        ("inter 3s fastinter 1s", "1s", "none"),
        ("rise 5 observe layer7", "2s", "layer7"),
        ("fall 9 error-limit 20", "2s", "layer4"),
        ("observe layer7", "50ms", "layer7"),
        ("maxconn 9", "50ms", "layer4"),
    ],
)
def test_generated_file_does_not_shorten_a_tolerance(own: str, fastinter: str, observe: str) -> None:
    lines = (f"default-server {own}",)
    for settings in (
        {"defaults_lines": lines},
        {"backend": {"api": BackendSettings(lines=lines)}},
        {"backend": {"api": BackendSettings(lines=lines, tcp_listen=(":5432",))}},
    ):
        content = Renderer(RenderConfig(health_check_interval="2s", **settings)).render(PLAN)
        options = server_options(UserConfig(content).proxy("api").default_options)
        assert (options["fastinter"], options["observe"]) == (fastinter, observe)


def options_of(config: RenderConfig, *keys: str) -> list[str]:
    options = server_options(UserConfig(Renderer(config).render(PLAN)).proxy("api").default_options)
    return [options[key] for key in keys]


def test_an_explicit_interval_also_applies_to_servers_that_are_down() -> None:
    assert options_of(RenderConfig(), "inter", "downinter") == ["2s", "500ms"]
    assert options_of(LbConfig(health_check_interval="2s", backends=("web", "api")).render, "downinter") == [
        "2s"
    ]
    own = RenderConfig(backend={"api": BackendSettings(health_check_interval="9s")})
    assert options_of(own, "inter", "downinter") == ["9s", "9s"]


def test_the_operators_fall_counts_checks_at_the_explicit_interval() -> None:
    config = RenderConfig(health_check_interval="9s", defaults_lines=("default-server fall 2",))
    assert options_of(config, "fastinter", "downinter") == ["9s", "9s"]


def test_tcp_service_ignores_the_tolerance_in_defaults_lines() -> None:
    service = {"api": BackendSettings(tcp_listen=(":5432",))}
    config = RenderConfig(backend=service, defaults_lines=("default-server fall 9",))
    assert options_of(config, "fastinter", "fall") == ["50ms", "5"]


def sticky_backend_with_edited_template(pattern: str, replacement: str) -> Proxy:
    template = re.sub(pattern, replacement, default_template())
    return UserConfig(Renderer(RenderConfig(sticky_cookie="ID"), template).render(PLAN)).proxy("api")


def test_observe_option_that_the_operator_has_edited_in_the_template_stays() -> None:
    proxy = sticky_backend_with_edited_template("observe layer4", "observe layer7")
    assert server_options(proxy.default_options)["observe"] == "layer7"


@pytest.mark.parametrize(("old", "new"), [("fall 5", "fall 3"), ("downinter 500ms", "downinter 1s")])
def test_requests_still_wait_for_a_server_if_the_templates_check_timing_is_edited(old: str, new: str) -> None:
    renderer = Renderer(RenderConfig(wait_for_server="30s"), default_template().replace(old, new))
    options = server_options(UserConfig(renderer.render(PLAN)).proxy("api").default_options)
    keyword, value = new.split()
    assert (options[keyword], options["on-error"]) == (value, "mark-down")


def test_keepalive_that_the_operator_has_removed_from_the_template_is_not_added() -> None:
    proxy = sticky_backend_with_edited_template(r"    (option srvtcpka|srvtcpka-|timeout tunnel).*\n", "")
    assert not proxy.has_option("srvtcpka")


def test_sticky_clients_outlast_a_restart_if_the_template_keeps_only_fastinter_and_fall() -> None:
    proxy = sticky_backend_with_edited_template("inter .* (fastinter 50ms) .* (fall 5) .*", r"\1 \2")
    assert server_options(proxy.default_options)["fastinter"] == "800ms"


def test_the_operators_observe_option_still_marks_a_server_down() -> None:
    config = RenderConfig(defaults_lines=("default-server observe layer7",))
    assert options_of(config, "error-limit", "on-error") == ["3", "mark-down"]


@pytest.mark.parametrize("own", ["option persist", "force-persist if { src 10.0.0.1 }"])
def test_requests_that_the_user_pins_to_a_server_are_not_redispatched(own: str) -> None:
    assert not any("redispatch" in line for line in protection(own).lines)


@pytest.mark.parametrize("tcp_listen", [None, (":5432",)])
def test_the_templates_literals_are_the_defaults_of_a_user_managed_backend(tcp_listen) -> None:
    config = RenderConfig(backend={"api": BackendSettings(tcp_listen=tcp_listen)})
    proxy = UserConfig(Renderer(config).render(PLAN)).proxy("api")
    starts = (
        "retries",
        "option redispatch",
        "retry-on",
        "option srvtcpka",
        "srvtcpka-",
        "default-server inter",
    )
    literals = [line.directive for line in proxy.effective_lines if line.directive.startswith(starts)]
    defaults = protection(defaults="mode tcp" if tcp_listen else "mode http").lines
    assert literals == [line for line in defaults if not line.startswith("use-server")]


def test_other_server_options_do_not_prevent_the_health_checks_of_the_built_in_template() -> None:
    (built_in,) = {
        line.strip()
        for line in Renderer(RenderConfig()).render(PLAN).decode().splitlines()
        if "default-server inter" in line
    }
    assert built_in in protection("default-server check maxconn 9 cookie inter").lines


@pytest.mark.parametrize(
    "own",
    [
        *("mode tcp", "timeout tunnel 1h"),
        *("retry-on conn-failure", "retry-on 503", "retries 0", "http-request disable-l7-retry"),
        *("no option redispatch", "option redispatch 0", "option persist"),
    ],
)
def test_no_keepalive_is_added_that_would_close_a_session_for_good(own: str) -> None:
    assert not any("srvtcpka" in line for line in protection(own).lines)


@pytest.mark.parametrize(
    "own",
    ["retry-on all-retryable-errors", "retries 1", "option redispatch", "http-request disable-l7-retry if x"],
)
def test_keepalive_is_added_if_the_users_options_retry_elsewhere(own: str) -> None:
    assert "option srvtcpka" in protection(own).lines


@pytest.mark.parametrize("own", ["no-check", "track other/a"])
def test_unchecked_servers_are_never_marked_down(own: str) -> None:
    found = protection(f"default-server {own}")
    assert not any("default-server" in line for line in found.lines)
    assert not found.is_checked


def test_tcp_backend_gets_no_http_rules_and_reports_the_limitation() -> None:
    for found in (protection("mode tcp"), protection(defaults="maxconn 5")):
        assert found.rules == ()
        assert not any(line.startswith("retry-on") for line in found.lines)
        assert "not retried" in found.lacks[0]


def test_nearest_defaults_apply_unless_the_backend_names_others() -> None:
    text = (
        "defaults base\n    mode http\ndefaults one from base\n    retries 1\ndefaults\n    mode tcp\n"
        "backend a\nbackend b from one\nbackend c from missing\n"
    )
    file = UserConfig(text.encode())
    assert [file.proxy(name).is_http for name in "abc"] == [False, True, False]
    assert file.proxy("b").find("retries") is not None
    assert file.proxy("a").find("retries") is None


def test_zero_warning_file_does_not_load_server_states() -> None:
    assert "load-server-state-from-file" in rendered(ORDINARY)
    assert "load-server-state-from-file" not in rendered(ORDINARY.replace("maxconn 2000", "zero-warning"))


def test_posts_are_retried_only_if_enabled() -> None:
    assert protection().rules
    assert not protection(retry_non_idempotent=True).rules


@pytest.mark.parametrize(
    ("own", "is_needed"),
    [("503", True), ("conn-failure 503", True), ("conn-failure", False), ("none", False)],
)
def test_posts_are_not_retried_with_a_user_defined_retry_on(own: str, is_needed: bool) -> None:
    for found in (protection(f"retry-on {own}"), protection(defaults=f"mode http\n    retry-on {own}")):
        assert bool(found.rules) is is_needed


def test_rule_against_retrying_posts_precedes_user_rules() -> None:
    lines = rendered(
        ORDINARY.replace("http-request", ".if defined(X)\n.endif\n.if defined(Y)\n    http-request")
        + ".endif\n"
    ).splitlines()
    at = next(number for number, line in enumerate(lines) if "disable-l7-retry" in line)
    assert lines[at + 2] == ".if defined(Y)"
    assert b"disable-l7-retry" in extract_managed_lines(rendered(ORDINARY).encode())


@pytest.mark.parametrize(
    ("line", "added"), [("maxconn 9", ("max-spread-checks 10ms",)), ("max-spread-checks 1s", ())]
)
def test_first_checks_are_hastened_unless_the_operator_has_set_their_spread(line: str, added) -> None:
    managed = extract_managed_lines(rendered(ORDINARY.replace("maxconn 2000", line)).encode()).decode()
    assert tuple(each.strip() for each in managed.splitlines() if "max-spread-checks" in each) == added


@pytest.mark.parametrize(
    ("lines", "is_rerouted"),
    [
        ([], True),
        (["cookie ID insert"], True),
        (["balance source"], True),
        (["balance source", "hash-type consistent"], False),
        (["balance source", "hash-type map-based"], True),
        (["stick on src"], False),
        (["use-server a if { path /admin }"], False),
        (["stick on src", "retry-on conn-failure"], False),
        (["stick on src", "retry-on none"], True),
        (["stick on src", "no option redispatch"], True),
    ],
)
def test_old_worker_reroutes_after_a_crash_unless_a_retry_keeps_more_clients_in_place(lines, is_rerouted):
    assert ("-m str balancing crash" in " ".join(protection(*lines).lines)) == is_rerouted


def test_old_worker_renews_no_cookie_after_a_crash_that_it_leaves_to_a_retry() -> None:
    *_, renewal = protection("cookie ID insert indirect", "stick on src").rules
    assert renewal.startswith("http-request add-header Cookie")
    assert "crash" not in renewal


@pytest.mark.parametrize(
    ("lines", "is_added"),
    [
        (["cookie ID insert indirect"], True),
        (["cookie ID insert"], False),
        (["cookie ID prefix indirect"], False),
        (["cookie a),b insert indirect"], False),
        (["cookie ID insert indirect", "use_backend other if TRUE"], False),
    ],
)
def test_old_worker_adds_no_cookie_that_an_application_would_see(lines, is_added) -> None:
    assert ("add-header Cookie" in " ".join(protection(*lines).rules)) == is_added


def test_cookie_name_that_would_end_an_expression_stays_out_of_the_rule() -> None:
    assert "req.cook(ID)" in " ".join(protection("cookie ID insert").lines)
    assert "req.cook" not in " ".join(protection("cookie a),b insert").lines)


def test_cookie_line_has_no_effect_in_tcp_mode() -> None:
    found = protection("mode tcp", "cookie ID insert indirect")
    assert "req.cook" not in " ".join((*found.rules, *found.lines))
    assert not found.has_cookie
