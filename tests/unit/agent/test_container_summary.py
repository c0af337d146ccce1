"""Which differences in the engine's list of containers count as a change."""

import pytest
from msgspec.structs import replace

from gossip.agent.docker.models import Summary


@pytest.mark.parametrize(
    ("fields", "is_change"),
    [
        ({"state": "paused"}, True),
        ({"status": "Up 2 hours (unhealthy)"}, True),
        ({"status": "Up 3 hours (healthy)"}, False),
    ],
)
def test_state_and_health_are_changes_but_the_uptime_is_not(fields, is_change):
    before = Summary("a", "running", "Up 2 hours (healthy)")
    assert (replace(before, **fields).fingerprint != before.fingerprint) == is_change
