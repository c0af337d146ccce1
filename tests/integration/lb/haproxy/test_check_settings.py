"""The check interval of a backend is never underestimated, because an old result would count as fresh."""

import pytest

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.proxy import CheckRequest

ABORTS = "on-marked-down shutdown-sessions"


def check_settings(content: bytes) -> dict[str, tuple[float, bool]]:
    return {name: (p.check_interval, p.aborts_requests) for name, p in parse_config(content).proxies.items()}


@pytest.mark.parametrize(
    ("defaults", "backend", "expected"),
    [
        ("", "server a :1 check", (2.0, False)),
        ("default-server inter 500ms", "server a :1 check", (0.5, False)),
        ("default-server inter 5s", "default-server inter 300\nserver a :1 check", (0.3, False)),
        ("", "server a :1 check inter 1s\nserver b :2 check inter 1m", (60.0, False)),
        ("default-server inter 5s", "server own :1 check inter 100\nserver a :2 check", (5.0, False)),
        ("", "server a :1 check\ndefault-server inter 100\nserver b :2 check", (2.0, False)),
        ("default-server inter 5s\ndefaults", "server a :1 check", (2.0, False)),
        ("", "server a :1 check inter soon # inter 9s", (2.0, False)),
        ("default-server inter 5s", "", (5.0, False)),
        ("", "server-template a 2 :1 check inter 3s fastinter 9s", (3.0, False)),
        ("", f"description {ABORTS}", (2.0, False)),
        ("", f"server a :1 check {ABORTS}\nserver b :2", (2.0, True)),
        (f"default-server {ABORTS}", "server a :1 check", (2.0, True)),
        ("", f"server a :1 check {ABORTS}", (2.0, True)),
    ],
)
def test_a_backend_has_the_most_cautious_settings_of_its_servers(defaults, backend, expected):
    assert check_settings(f"defaults\n{defaults}\nbackend web\n{backend}\n".encode()) == {"web": expected}


def test_a_backend_inherits_from_the_defaults_section_that_it_names():
    slow, quick = "defaults slow\ndefault-server inter 9s\n", "defaults quick\ndefault-server inter 1s\n"
    content = f"{slow}{quick}backend web from slow\nserver a :1 check\nbackend api\nserver a :1 check\n"
    assert check_settings(content.encode()) == {"web": (9.0, False), "api": (1.0, False)}


@pytest.mark.parametrize(
    ("defaults", "backend", "expected"),
    [
        ("", "", None),
        ("option httpchk /a", "no option httpchk", None),
        ("", "option httpchk", CheckRequest("OPTIONS", "/")),
        ("option httpchk /a", "", CheckRequest("OPTIONS", "/a")),
        ("option httpchk\nhttp-check send ver HTTP/1.1 uri-lf /b", "", CheckRequest("OPTIONS", "/b")),
        (
            "option httpchk GET /a HTTP/1.1 a.example",
            "http-check send meth HEAD",
            CheckRequest("HEAD", "/a", (("Host", "a.example"),)),
        ),
        ("", "option httpchk GET /a HTTP/1.1 a.example", CheckRequest("GET", "/a", (("Host", "a.example"),))),
        (
            "option httpchk\nhttp-check send meth GET uri /b hdr A 'b c'",
            "",
            CheckRequest("GET", "/b", (("A", "b c"),)),
        ),
        (
            "http-check send uri /b",
            "option httpchk HEAD /a\nhttp-check expect status 200",
            CheckRequest("HEAD", "/a"),
        ),
    ],
)
def test_the_request_of_a_health_check_is_read_from_any_notation(defaults, backend, expected):
    proxy = parse_config(f"defaults\n{defaults}\nbackend web\n{backend}\n".encode()).proxies["web"]
    assert proxy.check_request == expected
