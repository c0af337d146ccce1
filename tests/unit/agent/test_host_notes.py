"""A host explains from its listeners why a load balancer cannot connect."""

from ipaddress import ip_address

import pytest

from gossip.agent.diagnosis.host_notes import listener_note
from gossip.wire.address import Address


@pytest.mark.parametrize(
    ("own", "listener", "port", "expected"),
    [
        ("10.0.0.1", "::", 80, "on [::]:80; the listener may accept only IPv6 (try 0.0.0.0); a firewall"),
        ("fd00::1", "::", 80, "on [::]:80; a firewall"),
        ("10.0.0.1", "0.0.0.0", 80, "on 0.0.0.0:80; a firewall"),
        ("10.0.0.1", "10.0.0.1", 80, "firewall may block TCP port 80 from lb; if the port is a container's"),
        ("10.0.0.1", "127.0.0.1", 80, "only on 127.0.0.1:80"),
        ("fd00::1", "0.0.0.0", 80, "only on 0.0.0.0:80"),
        ("10.0.0.1", "0.0.0.0", 81, "ports: 81)"),
        ("10.0.0.1", "0.0.0.0", 7946, "ports: none)"),
        ("10.0.0.1", "127.0.0.1", 81, "ports: none)"),
    ],
)
def test_note_names_the_listener(own, listener, port, expected):
    assert expected in listener_note(Address(own, 7946), 80, "lb", [(ip_address(listener), port)])
