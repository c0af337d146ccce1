"""Which of a host's addresses replaces a floating or temporary one."""

from ipaddress import ip_address, ip_interface

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.system.permanent_address import Assignment, permanent_host, replaceable_hosts


def host_with(*addresses):
    """Return the assignments of one interface, oldest first, from texts such as "fd00::1/64 dynamic"."""
    return [
        Assignment(1, ip_interface(text.split()[0]), "dynamic" not in text, "transient" in text, (age,))
        for age, text in enumerate(addresses)
    ]


@pytest.mark.parametrize(
    ("addresses", "expected"),
    [
        (("fd00::1/64 dynamic", "fd00::2/64 dynamic transient"), "fd00::1"),
        (("fd00::1/64 dynamic transient", "fd00::2/64 dynamic transient"), "fd00::2"),
        (("fd00:1::1/64", "fd00::2/64 transient"), "fd00::2"),
        (("fd00::1/64 dynamic", "fd00::2/64"), "fd00::2"),
        (("fd00::1/64", "fd00::2/64 dynamic"), "fd00::2"),
        (("fd00::1/64 dynamic", "fd00::2/128 dynamic"), "fd00::2"),
        (("fd00::1/64 dynamic", "fd00::2/128"), "fd00::1"),
        (("fd00::1/48", "fd00::2/64"), "fd00::2"),
        (("fd00::1/64", "fd00::3/64", "fd00::2/128"), "fd00::1"),
    ],
)
def test_ipv6_address_is_replaced_although_the_kernel_uses_it_as_the_source(addresses, expected):
    assert permanent_host("fd00::2", host_with(*addresses), routed={"fd00::2"}) == expected


def test_address_that_no_interface_has_stays():
    assert permanent_host("10.0.0.9", host_with("10.0.0.1/24")) == "10.0.0.9"


@pytest.mark.parametrize(("routed", "expected"), [("10.0.0.1", "10.0.0.1"), ("10.0.0.100", "10.0.0.101")])
def test_address_with_a_virtual_mac_is_replaced_only_by_a_routed_address_without_one(routed, expected):
    floating = [
        Assignment(2, ip_interface(f"10.0.0.10{rank}/24"), rank=(rank,), has_virtual_mac=True)
        for rank in (0, 1)
    ]
    assert permanent_host("10.0.0.101", [*floating, *host_with("10.0.0.1/24")], {routed}) == expected


@st.composite
def machines(draw):
    hosts = st.sampled_from(["10.0.0.1", "10.0.0.2", "10.0.1.1", "fd00::1", "fd00::2", "fd00::101"])
    machine = []
    for age, host in enumerate(draw(st.lists(hosts, min_size=1, unique=True))):
        address = ip_interface(f"{host}/{ip_address(host).max_prefixlen - draw(st.sampled_from([0, 8, 16]))}")
        details = draw(st.tuples(st.booleans(), st.booleans()))
        machine.append(Assignment(draw(st.integers(1, 2)), address, *details, (age,)))
    return machine


@given(machines())
def test_replacement_is_a_permanent_address_of_the_same_interface_and_subnet(machine):
    by_host = {each.host: each for each in machine}
    replaced = {used: by_host[permanent_host(used.host, machine)] for used in machine}
    replaced = {used: chosen for used, chosen in replaced.items() if chosen != used}
    assert replaceable_hosts(machine) == {used.host for used in replaced}
    for used, chosen in replaced.items():
        assert chosen.interface == used.interface
        assert used.address.ip in chosen.address.network
        assert chosen not in replaced
