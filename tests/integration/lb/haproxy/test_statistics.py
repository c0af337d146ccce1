"""Mapping of HAProxy's server status and check status to the server's health."""

import pytest

from lb.haproxy.api.statistics import ServerStatistics
from lb.policy.health import Health


@pytest.mark.parametrize(
    ("status", "check", "error", "health"),
    [
        ("UP", "L4OK", "", Health.UP),
        ("UP 1/3", "L4CON", "Connection refused", Health.UP),
        ("UP", "INI", "", Health.UNKNOWN),
        ("DRAIN", "L4OK", "", Health.DRAINED),
        ("DRAIN", "INI", "", Health.IDLE),  # as just after a reload
        ("DRAIN", "", "", Health.IDLE),  # without a check
        ("NOLB", "L7OKC", "", Health.DRAINED),
        ("no check", "", "", Health.UNCHECKED),
        ("DOWN", "L4CON", "Connection refused", Health.REFUSED),
        ("DOWN", "L4CON", "No route to host", Health.DOWN),
        ("DOWN", "L4TOUT", "", Health.DOWN),
    ],
)
def test_health_is_derived_from_status_and_last_check(status, check, error, health):
    assert ServerStatistics(status, 0, check=check, error=error).health is health


@pytest.mark.parametrize(("status", "check"), [("UP", "L4OK"), ("UP", "INI"), ("no check", "")])
def test_server_with_weight_0_does_not_serve(status, check):
    assert ServerStatistics(status, 0, check=check, weight=0).health.is_drained
