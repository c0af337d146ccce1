"""Protective options are added where the owner has said nothing."""

import pytest

from lb.haproxy.config.managed_block import only_marked
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.resilience_defaults import Protection, protect
from tests.unit.lb.render.sample_configs import ORDINARY, rendered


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
def test_the_owners_word_counts_in_the_section_and_in_its_defaults(own: str, ours: str) -> None:
    assert any(line.startswith(ours) for line in protection().lines)
    for found in (protection(own), protection(defaults=f"mode http\n    {own}")):
        assert not any(line.startswith(ours) for line in found.lines)
        assert found.kept[0].startswith(f"{own} (line ")


def test_defaults_of_servers_are_merged_by_keyword() -> None:
    found = protection("default-server inter 3s check", "default-server fall 9")
    assert (
        "default-server fastinter 100ms rise 2 observe layer4 error-limit 3 on-error mark-down" in found.lines
    )
    everything = "inter 1 fastinter 1 fall 1 rise 1 observe layer7 error-limit 1 on-error fastinter"
    assert not any("default-server" in line for line in protection(f"default-server {everything}").lines)


def test_servers_that_nobody_checks_are_never_marked_down() -> None:
    found = protection("default-server no-check")
    assert not any("default-server" in line for line in found.lines)
    assert not found.is_checked


@pytest.mark.parametrize("line", ["option httpchk GET /", "http-check send uri /", "option redis-check"])
def test_an_application_has_more_time_to_answer_a_check_than_a_port(line: str) -> None:
    assert "timeout check 2s" in protection(line).lines


def test_check_may_take_as_long_as_the_interval_that_its_owner_chose() -> None:
    found = protection("option httpchk GET /", "default-server inter 10s")
    assert not any("timeout check" in line for line in found.lines)


def test_tcp_has_no_rules_of_http_and_says_what_is_lost() -> None:
    for found in (protection("mode tcp"), protection(defaults="maxconn 5")):
        assert found.rules == ()
        assert not any(line.startswith("retry-on") for line in found.lines)
        assert "not sent again" in found.lacks[0]


def test_the_nearest_defaults_count_unless_others_are_named() -> None:
    text = (
        "defaults base\n    mode http\ndefaults one from base\n    retries 1\ndefaults\n    mode tcp\n"
        "backend a\nbackend b from one\nbackend c from missing\n"
    )
    file = UserConfig(text.encode())
    assert [file.proxy(name).is_http for name in "abc"] == [False, True, False]
    assert file.proxy("b").find("retries") is not None
    assert file.proxy("a").find("retries") is None


def test_a_file_without_warnings_loads_no_states_because_haproxy_warns_about_servers_that_are_down() -> None:
    assert "load-server-state-from-file" in rendered(ORDINARY)
    assert "load-server-state-from-file" not in rendered(ORDINARY.replace("maxconn 2000", "zero-warning"))


def test_posts_are_sent_again_only_on_request() -> None:
    proxy = UserConfig(ORDINARY.encode()).proxy("nodes")
    assert protect(proxy).rules
    assert not protect(proxy, retry_non_idempotent=True).rules


@pytest.mark.parametrize(
    ("own", "is_needed"),
    [("503", True), ("conn-failure 503", True), ("conn-failure", False), ("none", False)],
)
def test_posts_are_not_sent_again_either_if_the_owner_chose_when_to_retry(own: str, is_needed: bool) -> None:
    for found in (protection(f"retry-on {own}"), protection(defaults=f"mode http\n    retry-on {own}")):
        assert bool(found.rules) is is_needed


def test_the_rule_against_repeated_posts_comes_before_the_owners() -> None:
    lines = rendered(
        ORDINARY.replace("http-request", ".if defined(X)\n.endif\n.if defined(Y)\n    http-request")
        + ".endif\n"
    ).splitlines()
    at = next(number for number, line in enumerate(lines) if "disable-l7-retry" in line)
    assert lines[at + 2] == ".if defined(Y)"
    assert b"disable-l7-retry" in only_marked(rendered(ORDINARY).encode())
