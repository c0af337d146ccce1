"""The two modes differ as the table in `lb.haproxy.backend.modes` says."""

import pytest

from lb.haproxy.backend.choices import keepalive_option
from lb.haproxy.backend.defaults import KEEPALIVE
from lb.haproxy.backend.traits import read_rules
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import server_options
from lb.policy.traffic.inputs import Eject
from tests.support.rendering import plan_of, renderer_of, section

WAITS = {"wait_for_server": "30s"}


def effective(given, keyword):
    """Return the value of a server option or of a line in the backend, or None if nothing sets it."""
    proxy = parse_config(renderer_of(given, ("web",)).render(plan_of(("web",)))).proxies["web"]
    if line := proxy.find(*keyword.split()):
        return line.words[-1]
    return server_options(proxy.default_options).get(keyword)


@pytest.mark.parametrize(
    ("lines", "settings", "keyword", "generated", "user_managed"),
    [
        (["timeout check 2s"], {}, "fastinter", "50ms", None),
        (["timeout tunnel 1h"], {}, "srvtcpka-cnt", "19", None),
        (["default-server downinter 9s"], {}, "fastinter", "50ms", None),
        (["default-server no-check"], WAITS, "on-error", "mark-down", None),
        (["balance source"], WAITS, "timeout connect", "12s", None),
        ([], {"sticky_cookie": "S"}, "retries", "4", "3"),
        ([], {"page_cookie": "P", **WAITS}, "option redispatch", "-1", "1"),
        ([], {"health_check_interval": "7s"}, "downinter", "7s", "500ms"),
    ],
)
def test_modes_differ_as_listed(lines, settings, keyword, generated, user_managed):
    file = section("defaults", ["mode http"]) + section("backend web", lines)
    assert effective({"settings": settings | {"backend": {"web": {"lines": lines}}}}, keyword) == generated
    assert effective({"settings": settings, "file": file}, keyword) == user_managed


HAPROXY_DEFAULTS = {"inter": "2s", "fall": "3", "rise": "2", "observe": "none"}


def behaviour(given):
    """Return the backend's retries, keepalive and check timing, with HAProxy's defaults filled in."""
    config = parse_config(renderer_of(given, ("web",)).render(plan_of(("web",))))
    proxy = config.proxies["web"]
    options = HAPROXY_DEFAULTS | server_options(proxy.default_options)
    values = {key: options[key] for key in HAPROXY_DEFAULTS}
    values |= {key: options.get(key, options["inter"]) for key in ("fastinter", "downinter")}
    keywords = ["retries", "option redispatch", *(KEEPALIVE if keepalive_option(proxy) else ())]
    for keyword in keywords:
        line = proxy.find(*keyword.split())
        values[keyword] = "0" if line is None or line.words[0] == "no" else line.words[-1]
    values["keepalive"] = bool(keepalive_option(proxy))
    values["may_close_streams"] = read_rules(config, {"web": Eject.NEVER})["web"].may_close_streams
    values["old_worker"] = proxy.find("use-server").directive
    return values


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([], {"fall": "5", "keepalive": True, "may_close_streams": True}),
        (["server old 10.0.9.9:80 check"], {"fastinter": "50ms"}),
        (["default-server inter 5s"], {"fastinter": "5s", "rise": "2"}),
        (["retries 0"], {"keepalive": False, "may_close_streams": False}),
        (["retry-on conn-failure"], {"keepalive": False}),
        (["no option redispatch"], {"keepalive": False}),
        (["no option srvtcpka"], {"keepalive": False}),
        (["option tcpka"], {"srvtcpka-cnt": "19", "may_close_streams": True}),
        (["srvtcpka-idle 60s"], {"srvtcpka-idle": "60s", "srvtcpka-cnt": "19", "may_close_streams": False}),
        (["option tcpka", "srvtcpka-cnt 5", "retries 0"], {"srvtcpka-idle": "0", "srvtcpka-cnt": "5"}),
        (
            ["retries 0", "option srvtcpka", "srvtcpka-idle 1s", "srvtcpka-intvl 1s", "srvtcpka-cnt 19"],
            {"srvtcpka-idle": "1s", "may_close_streams": True},
        ),
        (["option persist"], {"option redispatch": "0", "keepalive": False}),
        (["force-persist if { src 10.0.0.1 }", "stick on src"], {"option redispatch": "0"}),
        (["option persist", "option redispatch 2"], {"option redispatch": "2", "keepalive": True}),
    ],
)
def test_other_lines_have_the_same_effect_in_both_modes(lines, expected):
    generated = behaviour({"settings": {"backend": {"web": {"lines": lines}}}})
    file = section("defaults", ["mode http"]) + section("backend web", lines)
    assert generated == behaviour({"settings": {}, "file": file})
    assert expected.items() <= generated.items()


def test_timing_of_a_spare_server_does_not_slow_the_checks_of_a_generated_backend():
    spare = ["server spare 10.0.9.9:80 backup check inter 10s"]
    found = behaviour({"settings": {"backend": {"web": {"lines": spare}}}})
    assert (found["fastinter"], found["fall"], found["rise"]) == ("50ms", "5", "1")
