"""Health checks that only time out never empty a backend, and keep no hung server next to a good one."""

import pytest
from msgspec.structs import replace

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.failover.backend_rules import backends_with_own_fallback
from lb.policy.traffic.busy import BusyServers
from tests.unit.lb.view.views import A, B, row, servers

SLOW, SLOW_DOWN = row("UP 1/2", "L7TOUT"), row("DOWN", "L7TOUT")
HEALTHY = row("UP", "L7OK")
REFUSED = row("DOWN", "L4CON", last_chk="Connection refused")


def in_http_mode(*rows):
    return {name: replace(view, responses=0) for name, view in servers(*rows).items()}


def kept_after(*samples):
    busy = BusyServers()
    return [busy.to_keep_up(sample) for sample in samples][-1]


@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        pytest.param((SLOW, SLOW), [A, B], id="all are busy"),
        pytest.param((SLOW, SLOW_DOWN), [A], id="the last one is busy"),
        pytest.param((SLOW, row("UP", "INI")), [A], id="the other has no result"),
        pytest.param((SLOW, row("UP 1/2", "L7STS")), [A], id="the other is failing"),
        pytest.param((SLOW, row("DRAIN", "L7OK")), [A], id="the other is drained"),
        pytest.param((SLOW, HEALTHY | {"pxname": "api"}), [A], id="another backend is healthy"),
        pytest.param((SLOW_DOWN, REFUSED), [A], id="the last one has died"),
        pytest.param((SLOW, HEALTHY), [], id="one hangs"),
        pytest.param((SLOW_DOWN, HEALTHY), [], id="one has hung"),
        pytest.param((SLOW, row("no check")), [], id="the other has no check"),
        pytest.param((SLOW, HEALTHY | {"bck": 1}), [], id="a backup server is healthy"),
        pytest.param((row("UP", "L7TOUT"),), [], id="already kept"),
        pytest.param((row("UP 1/2", "L7STS"), row("DOWN", "L4TOUT"), REFUSED), [], id="real failures"),
        pytest.param((row("DRAIN 1/2", "L7TOUT"), row("MAINT", "L7TOUT")), [], id="drained"),
        pytest.param((row("DOWN (agent)", "L7TOUT"), SLOW_DOWN | {"weight": 0}), [], id="excluded"),
    ],
)
def test_only_the_last_servers_of_a_backend_survive_timeouts(rows, kept):
    assert kept_after(in_http_mode(HEALTHY, HEALTHY), in_http_mode(*rows)) == kept


@pytest.mark.parametrize(
    ("history", "kept"),
    [
        pytest.param((), [], id="no result is known"),
        pytest.param((row("DOWN", "L7STS"),), [], id="it has never passed"),
        pytest.param((HEALTHY, row("DOWN", "L7STS"), SLOW_DOWN), [], id="it has failed since it passed"),
        pytest.param((HEALTHY, SLOW, row("UP", "INI")), [A], id="a reload came in between"),
    ],
)
def test_a_server_is_busy_only_if_its_last_finished_check_passed(history, kept):
    assert kept_after(*map(in_http_mode, (*history, SLOW_DOWN))) == kept


def test_a_server_in_tcp_mode_is_left_to_its_health_check():
    assert kept_after(servers(HEALTHY), servers(SLOW_DOWN)) == []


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
    assert backends_with_own_fallback(parse_config(f"listen own\n    {rule}\n".encode())) == backends
