"""Listing network interfaces and choosing the address to advertise."""

from ipaddress import ip_address

import pytest

from gossip.agent.node import interfaces
from gossip.agent.node.interfaces import (
    address_of_interface,
    check_interface,
    choose_address,
    interface_addresses,
    is_choice,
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


def test_the_first_private_address_is_advertised():
    assert choose_address([row for row in MACHINE if row[0] != "eth0"], ipv6=False) == "10.1.2.3"
    assert choose_address(MACHINE, ipv6=True) == "fd00::7"


def test_loopback_is_the_fallback_without_a_private_address():
    assert choose_address([("eth1", "8.8.8.8"), ("lo", "127.0.0.1")], ipv6=False) == "127.0.0.1"


def test_without_any_address_the_error_says_what_to_do():
    with pytest.raises(StartError, match=r"no private address found \(use --advertise\)"):
        choose_address([("eth1", "fe80::1")], ipv6=True)


def test_route_to_members_outranks_default_route_and_interface_order():
    machine = [("docker0", "172.17.0.1"), ("eth1", "10.1.2.3"), ("eth2", "10.9.9.9"), ("eth3", "8.8.8.8")]
    assert choose_address(machine, ipv6=False) == "172.17.0.1"
    assert choose_address(machine, ipv6=False, default="eth1") == "10.1.2.3"
    assert choose_address(machine, ipv6=False, default="eth1", towards={"10.9.9.9"}) == "10.9.9.9"
    assert choose_address(machine, ipv6=False, default="eth1", towards={"8.8.8.8"}) == "8.8.8.8"
    assert choose_address(machine, ipv6=False, default="eth3", towards={"127.0.0.1"}) == "172.17.0.1"


def test_carrier_grade_nat_address_is_private():
    assert choose_address([("lo", "127.0.0.1"), ("eth0", "100.64.3.2")], ipv6=False) == "100.64.3.2"


def test_one_private_address_leaves_no_choice():
    assert not is_choice([("lo", "127.0.0.1"), ("eth0", "10.0.0.1"), ("eth0", "fd00::1")], ipv6=False)
    assert is_choice([("eth0", "10.0.0.1"), ("eth1", "10.0.1.1")], ipv6=False)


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
