"""The two modes differ as the table in `lb.haproxy.backend.modes` says."""

import pytest

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import server_options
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
        (["server old 10.0.9.9:80 check fall 9"], {}, "fastinter", "50ms", None),
        (["retries 0"], {}, "srvtcpka-cnt", "19", None),
        (["option tcpka"], {}, "srvtcpka-cnt", "19", None),
        (["default-server inter 5s"], {}, "fastinter", "5s", None),
        (["default-server inter 5s"], {}, "rise", "1", None),
        (["option persist", "balance source"], {}, "option redispatch", "-1", None),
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
