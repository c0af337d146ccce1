"""A host whose agent cannot join does not pretend to be drained."""

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.manual import drain
from gossip.deploy.outcome import NOT_CONFIRMED, Result
from tests.unit.deploy.virtual_host import VirtualHost


@pytest.fixture
def host():
    host = VirtualHost(version=None)
    host.join_problem = "connection refused"
    return host


def test_deploy_does_not_start_and_names_the_join_error(host):
    outcome = host.run(deploy)
    assert (outcome.result, outcome.changed, outcome.drained) == (Result.NOT_STARTED, False, ())
    assert "connection refused" in outcome.message


@pytest.mark.parametrize(
    "tags",
    [{"svc.web": "80"}, {"svc.web": "80 81"}, {"svc.web": "80", "svc.api": "81"}, {"role": "web"}],
    ids=["listening", "one instance", "one service", "unknown port"],
)
def test_drain_keeps_its_hold_and_says_that_it_is_not_confirmed(host, tags):
    host.tags, host.broken = tags, {81}
    outcome = host.run(drain)
    assert outcome.exit_code == NOT_CONFIRMED
    assert outcome.drained == outcome.services
    assert "not confirmed: connection refused" in outcome.message
    (hold,) = host.holds
    assert hold.is_out


@pytest.mark.parametrize("command", [deploy, drain])
def test_command_succeeds_if_nothing_listens(host, command):
    host.broken = {80}
    host.on_command = host.broken.clear
    assert host.run(command).result is Result.OK


def test_deploy_does_not_take_an_overloaded_service_for_a_stopped_service(host):
    host.overloaded = {80}
    assert host.run(deploy).result is Result.NOT_STARTED


@pytest.mark.parametrize("command", [deploy, drain])
def test_forced_command_succeeds_with_a_warning(host, command):
    outcome = host.run(command, force=True)
    assert outcome.result is Result.OK
    assert "knows no load balancer" in outcome.warnings[0]
