"""What haproxy.cfg allows the judge of traffic to do in a backend."""

import pytest

from lb.haproxy.backend.cookies.page import SERVER_RULE
from lb.haproxy.backend.old_worker_routing import use_server_rule
from lb.haproxy.backend.traits import read_rules
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.traffic.inputs import Affinity, BackendRules, Eject

HASHES = ("source", "uri whole", "url_param id", "hdr(host)", "hash path", "rdp-cookie")
SESSIONS = ("cookie S insert", "stick on src", "stick match src", "use-server a if { path /admin }")
NEITHER = (
    "balance",
    "balance leastconn",
    "balance random(3)",
    "stick-table type ip size 1k",
    use_server_rule("web"),
)


@pytest.mark.parametrize("layout", ["backend web\n {}\n", "defaults\n {}\nbackend web\n"])
@pytest.mark.parametrize(
    ("line", "affinity"),
    [
        *((f"balance {each}", Affinity.HASH) for each in HASHES),
        *((each, Affinity.SESSION) for each in SESSIONS),
        *((each, Affinity.NONE) for each in NEITHER),
    ],
)
def test_ejection_needs_the_setting(layout, line, affinity):
    config = parse_config(layout.format(line).encode())
    for eject in Eject:
        rules = read_rules(config, {"web": eject})["web"]
        assert (rules.eject, rules.affinity) == (eject, affinity)


@pytest.mark.parametrize(
    ("rule", "backends"),
    [
        ("use_backend spare if { nbsrv(web) eq 0 } { nbsrv(api) eq 0 }", {"web", "api"}),
        ("acl alive srv_is_up(web/a)", {"web"}),
        ("acl alive srv_is_up(a)", {"own"}),
        ("monitor fail if { nbsrv lt 1 }", {"own"}),
        ("balance first  # nbsrv(web)", set()),
    ],
)
def test_a_rule_that_tests_a_backends_state_is_the_operators_fallback(rule, backends):
    config = parse_config(f"listen own\n    {rule}\n".encode())
    rules = read_rules(config, dict.fromkeys(("own", "web", "api"), Eject.NEVER))
    assert {name for name, each in rules.items() if each.has_own_fallback} == backends


@pytest.mark.parametrize("config", [None, parse_config(b"")])
def test_backend_that_is_not_configured_yet_has_the_default_rules(config):
    assert read_rules(config, {"web": Eject.NEVER}) == {"web": BackendRules()}


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("defaults\n timeout connect 4s\nbackend web\n", 4),
        ("defaults\n timeout connect 4s\nbackend web\n timeout connect '30000'\n", 30),
        ("backend web\n", 0),
    ],
)
def test_rules_have_the_connect_timeout(text, seconds):
    assert read_rules(parse_config(text.encode()), {"web": Eject.NEVER})["web"].connect_timeout == seconds


@pytest.mark.parametrize("line", [SERVER_RULE, "balance roundrobin"])
def test_rules_say_whether_requests_follow_a_page_cookie(line):
    rules = read_rules(parse_config(f"backend web\n {line}\n".encode()), {"web": Eject.NEVER})["web"]
    assert (rules.has_page_cookie, rules.affinity) == (line == SERVER_RULE, Affinity.NONE)


def test_rules_have_the_health_check_interval():
    config = parse_config(b"backend web\n default-server inter 1m\n server a 10.0.0.1:80 check\n")
    assert read_rules(config, {"web": Eject.NEVER})["web"].check_interval == 60
