"""Retry and health check options are added only where the operator has not set them."""

import pytest

from lb.haproxy.config.managed_block import extract_managed_lines
from lb.haproxy.config.parser import server_options
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import RenderConfig, Renderer
from lb.haproxy.render.resilience_defaults import Protection, missing_global_lines, protect
from lb.policy.plan import PlanConfig, make_plan
from tests.unit.lb.render.sample_configs import ORDINARY, rendered

PLAN = make_plan([], PlanConfig(backends=("web", "api"))).plan


def protection(*lines: str, defaults: str = "mode http") -> Protection:
    text = f"defaults\n    {defaults}\nbackend nodes\n" + "".join(f"    {line}\n" for line in lines)
    return protect(UserConfig(text.encode()).proxy("nodes"))


@pytest.mark.parametrize(
    ("own", "ours"),
    [
        ("retries 1", "retries 3"),
        ("option redispatch", "option redispatch 1"),
        ("no option redispatch", "option redispatch 1"),
        ("retry-on none", "retry-on conn-failure"),
        ("timeout check 9s", "timeout check 300ms"),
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
        assert found.kept[0].startswith(f"default-server {own} (line ")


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
    assert not any(line.startswith(("default-server", "timeout check")) for line in found.lines)
    assert found.kept[0].startswith(own)


@pytest.mark.parametrize(
    ("own", "fastinter", "observe"),
    [
        ("inter 3s fall 3", "3s", "none"),
        ("fall 9", "2s", "none"),
        ("inter 3s fastinter 1s", "1s", "none"),
        ("rise 5 observe layer7", "2s", "layer7"),
        ("fall 9 error-limit 20", "2s", "layer4"),
        ("observe layer7", "100ms", "layer7"),
        ("maxconn 9", "100ms", "layer4"),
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


@pytest.mark.parametrize("own", ["option persist", "force-persist if { src 10.0.0.1 }"])
def test_requests_that_the_user_pins_to_a_server_are_not_redispatched(own: str) -> None:
    assert not any("redispatch" in line for line in protection(own).lines)


def test_other_server_options_do_not_prevent_quick_health_checks() -> None:
    quick = "inter 500ms fastinter 100ms fall 2 rise 1 observe layer4 error-limit 3 on-error mark-down"
    assert f"default-server {quick}" in protection("default-server check maxconn 9 cookie inter").lines


@pytest.mark.parametrize(
    "own",
    [
        *("mode tcp", "timeout tunnel 1h", "option tcpka", "srvtcpka-idle 60s"),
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


@pytest.mark.parametrize(
    "line",
    [
        "option httpchk GET /",
        "http-check send uri /",
        "option redis-check",
        "default-server agent-check agent-port 9",
        "default-server ssl",
        "server old 10.0.0.9:80 check check-ssl",
    ],
)
def test_application_check_gets_a_longer_timeout_than_a_tcp_check(line: str) -> None:
    assert "timeout check 2s" in protection(line).lines


@pytest.mark.parametrize("own", ["default-server inter 10s", "server old 10.0.0.9:80 check inter 10s"])
def test_no_check_timeout_is_added_if_the_user_set_the_interval(own: str) -> None:
    found = protection("option httpchk GET /", own)
    assert not any("timeout check" in line for line in found.lines)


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
    proxy = UserConfig(ORDINARY.encode()).proxy("nodes")
    assert protect(proxy).rules
    assert not protect(proxy, retry_non_idempotent=True).rules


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
    assert missing_global_lines(UserConfig(f"global\n    {line}\n".encode())) == added
