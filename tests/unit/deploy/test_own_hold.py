"""Several commands change the same agent's tags."""

from gossip.deploy.manual import drain
from gossip.deploy.own_hold import OwnHold
from gossip.deploy_host.real_host import run_blocking
from gossip.drain.holds import Target
from tests.unit.deploy.virtual_host import VirtualHost


def test_narrowing_a_hold_that_has_just_ended_does_not_restore_it():
    host = VirtualHost({"svc.web": "80", "svc.api": "81"})
    host.run(drain)
    (ended,) = host.holds
    host.end_hold(ended.id)
    run_blocking(OwnHold(host).publish(None, replacing=[ended], targets=[Target("web")]))
    assert not host.holds
