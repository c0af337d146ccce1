"""A host whose only server is its role tag."""

from tests.unit.deploy.virtual_host import VirtualHost

ROLE_WITHOUT_PORT = {"role": "backend"}


def test_role_without_a_port_is_left_to_the_load_balancers_health_check():
    host = VirtualHost(ROLE_WITHOUT_PORT)
    assert (host.run().exit_code, host.probes) == (0, [])


def test_role_that_the_command_has_removed_is_not_ready():
    host = VirtualHost(ROLE_WITHOUT_PORT)
    host.on_command = lambda: host.tags.pop("out:role")
    assert "does not advertise this service" in host.run(up_timeout=1).message
