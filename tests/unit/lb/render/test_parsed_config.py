"""What `parse_config` reads from a user-managed haproxy.cfg."""

import pytest

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.proxy import Proxy, seconds_of


def web(text: str) -> Proxy:
    """Return the backend "web" of `text`, in which semicolons separate the lines."""
    return parse_config(text.replace(";", "\n").encode()).proxies["web"]


@pytest.mark.parametrize(
    ("text", "is_http", "has_defaults"),
    [
        ("backend web", False, False),
        ("defaults; backend web", False, True),
        ("defaults; mode http; frontend f; mode tcp; listen web", True, True),
        ("defaults; mode http; backend web; mode tcp", False, True),
        ("defaults; mode http; defaults; backend web", False, True),
        ("defaults a; mode http; defaults b from a; backend web", True, True),
        ("defaults a; mode http; defaults b; backend web from 'a'", True, True),
        ("defaults from; mode http; defaults b; backend web from from", True, True),
        ("defaults a; mode http; backend web from unknown", False, False),
    ],
)
def test_backend_inherits_from_one_defaults_section(text, is_http, has_defaults):
    assert (web(text).is_http, web(text).has_defaults) == (is_http, has_defaults)


@pytest.mark.parametrize(
    ("lines", "is_set"),
    [
        ("option a", True),
        ("option a; no option a", False),
        ("no option a; option a", True),
        ("option b", False),
    ],
)
def test_last_line_about_an_option_decides(lines, is_set):
    assert web(f"backend web; {lines}").has_option("a") is is_set


@pytest.mark.parametrize(
    ("rule", "is_in_maintenance"),
    [("503", True), ("503 if TRUE", False), ("503 unless TRUE", False), ("200", False)],
)
def test_only_an_unconditional_503_is_a_maintenance(rule, is_in_maintenance):
    assert web(f"backend web; http-request return status {rule}").is_in_maintenance is is_in_maintenance


@pytest.mark.parametrize(
    ("defaults", "options", "weight"),
    [
        ("", "", 1),
        ("weight 5", "check", 5),
        ("weight 5", "weight 0", 0),
        ("", "weight 256", 256),
        ("", "weight 1000", 1),
        ("", "weight $W", 1),
    ],
)
def test_weight_comes_from_the_server_or_else_from_default_server(defaults, options, weight):
    proxy = web(f"backend web; default-server {defaults}; option weight 9; server a :1 weight 7")
    assert proxy.weight_of(options.split()) == weight
    assert [line.words[0] for line in proxy.effective_lines] == ["default-server", "option"]


def test_duration_without_a_unit_is_in_milliseconds():
    durations = ("2000000us", "2000ms", "2000", "2s", "2m", "2h", "2d", "2x")
    assert list(map(seconds_of, durations)) == [2, 2, 2, 2, 120, 7200, 172_800, None]


def test_host_of_a_check_is_found_in_any_case():
    requests = (f"backend web; option httpchk; http-check send hdr A b {more}" for more in ("hdr HOST h", ""))
    assert [web(each).check_request.host for each in requests] == ["h", None]


def test_conditional_servers_need_a_reload_and_conditional_backends_are_listed():
    text = "backend web; server a :1; .if A; server b :2; .endif; server c :3; "
    text += ".if B; frontend f; listen maybe; .endif; backend api"
    config = parse_config(text.replace(";", "\n").encode())
    assert [name.server for name in config.servers] == ["a", "b", "c"]
    assert [words for words in config.other_lines if words[0] == "server"] == [("server", "b", ":2")]
    assert [words[1] for words in config.other_lines if words[0] == "backend"] == ["web", "api"]
    assert (config.conditional, list(config.proxies)) == ({"maybe"}, ["web", "maybe", "api"])
