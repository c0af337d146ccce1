"""Which address an agent that listens on all interfaces advertises."""

import pytest

from gossip.agent.node.advertise import (
    Certainty,
    adopts_incoming,
    adopts_outgoing,
    has_better_join,
    listens_on,
    second_choices,
)
from gossip.errors import StartError
from gossip.system.addresses import guess_address
from gossip.wire.address import Address

UNSUITABLE = [
    ("lo", "127.0.0.1"),
    ("eth0", "8.8.8.8"),
    ("lo", "::1"),
    ("eth0", "fe80::1"),
    ("eth0", "2606::1"),
]
MACHINE = [*UNSUITABLE, ("docker0", "172.17.0.1"), ("eth1", "10.1.2.3"), ("eth1", "fd00::7")]


@pytest.mark.parametrize(
    ("machine", "ipv6", "default", "expected"),
    [
        (MACHINE, False, "eth0", "172.17.0.1"),
        (MACHINE, False, "eth1", "10.1.2.3"),
        (MACHINE, True, "", "fd00::7"),
        ([*UNSUITABLE, ("eth1", "fd00::7")], False, "", "fd00::7"),
        ([*UNSUITABLE, ("eth1", "100.64.3.2")], False, "", "100.64.3.2"),
        (UNSUITABLE, False, "eth0", "127.0.0.1"),
    ],
)
def test_guess_prefers_private_then_the_family_then_the_default_route(machine, ipv6, default, expected):
    assert guess_address(machine, ipv6=ipv6, default=default) == expected


def test_without_any_address_the_error_says_what_to_do():
    with pytest.raises(StartError, match=r"no private address found \(use --advertise\)"):
        guess_address([("eth1", "fe80::1")], ipv6=True)


@pytest.mark.parametrize("local", ["10.1.2.3", "8.8.8.8", "2606::1"])
def test_connection_to_a_seed_changes_the_address_until_it_is_decided(local):
    assert adopts_outgoing(Certainty.GUESSED, local, is_to_self=False)
    assert adopts_outgoing(Certainty.CONNECTED, local, is_to_self=False)
    assert not adopts_outgoing(Certainty.DECIDED, local, is_to_self=False)


def test_connection_to_itself_only_replaces_a_guess():
    assert adopts_outgoing(Certainty.GUESSED, "10.1.2.3", is_to_self=True)
    assert not adopts_outgoing(Certainty.CONNECTED, "10.1.2.3", is_to_self=True)


@pytest.mark.parametrize("local", ["127.0.0.1", "::1", "fe80::1"])
def test_address_that_other_machines_cannot_reach_is_never_adopted(local):
    assert not adopts_outgoing(Certainty.GUESSED, local, is_to_self=False)
    assert not adopts_incoming(local, MACHINE, [local])


def test_peer_decides_unless_it_is_a_container_of_this_host():
    assert adopts_incoming("10.1.2.3", MACHINE, ["10.1.2.4"])
    assert not adopts_incoming("172.17.0.1", MACHINE, ["172.17.0.2"])


def test_peer_decides_only_in_a_family_that_its_cluster_uses():
    assert adopts_incoming("fd00::7", MACHINE, ["fd00::8"])
    assert not adopts_incoming("fd00::7", MACHINE, ["10.1.2.4"])


def test_joins_wait_for_the_advertised_address_then_ipv4_then_any_but_loopback():
    ranked = ["10.1.2.3", "172.17.0.1", "fd00::7", "127.0.0.1"]
    for rank, local in enumerate(ranked):
        assert [other for other in ranked if has_better_join(local, [other], "10.1.2.3")] == ranked[:rank]


def test_ipv4_is_preferred_to_a_guessed_ipv6_address_unless_the_agent_binds_to_ipv6():
    assert has_better_join("fd00::7", ["10.1.2.3"], "fd00::7")
    assert has_better_join("10.1.2.3", ["fd00::7"], "10.1.2.3", ipv6=True)


@pytest.mark.parametrize(
    ("hosts", "waiting"),
    [(["10.0.0.1", "fd00::1"], ["fd00::1"]), (["fd00::1"], []), (["127.0.0.1", "::1", "fd00::1"], [])],
)
def test_ipv6_addresses_wait_only_if_the_seed_also_has_a_routable_ipv4_address(hosts, waiting):
    assert [to.host for to in second_choices([Address(host, 7946) for host in hosts])] == waiting


def test_ipv4_wildcard_does_not_cover_ipv6():
    assert [listens_on("0.0.0.0", host) for host in ("10.1.2.3", "fd00::7")] == [True, False]
    assert [listens_on("::", host) for host in ("10.1.2.3", "fd00::7")] == [True, True]
