"""A host whose agent cannot join does not pretend to be drained."""

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.manual import drain
from gossip.deploy.outcome import Result
from tests.unit.deploy.virtual_host import VirtualHost


@pytest.fixture
def host():
    host = VirtualHost(version=None)
    host.join_problem = "connection refused"
    return host


@pytest.mark.parametrize("command", [deploy, drain])
def test_command_does_not_start_and_names_the_join_error(host, command):
    outcome = host.run(command)
    assert (outcome.result, outcome.changed, outcome.drained) == (Result.NOT_STARTED, False, ())
    assert "connection refused" in outcome.message


def test_forced_deploy_runs_with_a_warning(host):
    outcome = host.run(force=True)
    assert outcome.result is Result.OK
    assert "knows no load balancer" in outcome.warnings[0]
