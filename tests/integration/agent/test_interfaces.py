"""Listing network interfaces and choosing the address to bind to."""

from ipaddress import ip_address

import pytest

from gossip.agent.node import interfaces
from gossip.agent.node.interfaces import (
    address_of_interface,
    check_interface,
    interface_addresses,
    source_towards,
)
from gossip.errors import StartError
from gossip.wire.address import Address

MACHINE = [
    ("lo", "127.0.0.1"),
    ("eth0", "203.0.113.9"),
    ("eth1", "8.8.8.8"),
    ("eth1", "10.1.2.3"),
    ("lo", "::1"),
    ("eth1", "fe80::1"),
    ("eth1", "2606::1"),
    ("eth1", "fd00::7"),
]


def test_interface_list_has_loopback_and_only_valid_addresses():
    found = interface_addresses()
    assert ("lo", "127.0.0.1") in found
    assert all(ip_address(address) for _, address in found)


def test_route_lookup_sends_no_packets():
    assert source_towards(Address("127.0.0.1", 9)) == "127.0.0.1"


def test_an_interface_gives_its_first_address_that_is_not_link_local():
    machine = [("eth1", "169.254.3.4"), *MACHINE]
    assert address_of_interface(machine, "eth1", "0.0.0.0") == "8.8.8.8"
    assert address_of_interface(machine, "eth1", "::") == "2606::1"
    assert address_of_interface([("wg0", "fe80::1"), ("wg0", "fd00::9")], "wg0", "0.0.0.0") == "fd00::9"


def test_bind_address_must_belong_to_the_interface():
    assert address_of_interface(MACHINE, "eth1", "10.1.2.3") == "10.1.2.3"
    with pytest.raises(StartError, match=r"'eth0' has no address 10\.1\.2\.3: it has 203\.0\.113\.9 \("):
        address_of_interface(MACHINE, "eth0", "10.1.2.3")


@pytest.mark.parametrize("name", ["none", "eth0"])
def test_an_interface_without_an_address_is_named(name):
    with pytest.raises(StartError, match=f"interface '{name}' has no IPv6 address to listen on"):
        address_of_interface(MACHINE, name, "::")


def test_an_interface_exists_if_the_kernel_knows_its_name():
    check_interface("lo")
    for name in ("none0", "a" * 500, "\udcff", "lo "):
        with pytest.raises(StartError, match="does not exist on this machine"):
            check_interface(name)


def test_a_kernel_without_ipv6_has_no_ipv6_addresses(monkeypatch, tmp_path):
    monkeypatch.setattr(interfaces, "_IF_INET6", tmp_path / "none")
    assert all(":" not in address for _, address in interface_addresses())
