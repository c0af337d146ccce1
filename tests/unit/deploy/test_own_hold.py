"""Several commands change the same agent's tags."""

from gossip.deploy.manual import drain
from gossip.deploy.own_hold import OwnHold, has_room
from gossip.deploy_host.real_host import run_blocking
from gossip.drain.holds import Target, with_holds
from tests.unit.deploy.virtual_host import WEB, VirtualHost, hold


def test_narrowing_a_hold_that_has_just_ended_does_not_restore_it():
    host = VirtualHost({"svc.web": "80", "svc.api": "81"})
    host.run(drain)
    (ended,) = host.holds
    host.end_hold(ended.id)
    run_blocking(OwnHold(host).publish(None, replacing=[ended], targets=[Target("web")]))
    assert not host.holds


def test_holds_of_other_commands_take_up_room():
    tags, new = WEB | {"padding": "x" * 400}, hold("running", "new")
    assert has_room(tags, new)
    assert not has_room(with_holds(tags, [hold("running", "o" * 40)]), new)
