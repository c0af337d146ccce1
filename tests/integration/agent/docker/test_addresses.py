"""The addresses that a container's labels and networks lead to."""

import pytest

from gossip.agent.docker.labels import LabelError, endpoints
from tests.integration.agent.docker.recorded import details

HOST = "10.0.0.5"
SHARING = {
    "Id": "sidecar",
    "HostConfig.NetworkMode": "container:owner",
    "NetworkSettings": {},
    "State.StartedAt": "2026-12-25T00:00:00Z",
}


def addresses(container, owner=None, agent_host=HOST, **options):
    found = endpoints(container, owner or container, agent_host=agent_host, **options)
    return " ".join(sorted(f"{service}={address}" for service, address in found))


def published(*bindings):
    bound = [{"HostIp": host, "HostPort": port} for host, port in bindings]
    return details("published", {"NetworkSettings.Ports": {"8000/tcp": bound}})


@pytest.mark.parametrize(
    ("name", "labels", "expected"),
    [
        ("published", {}, "web=:32768"),
        ("published", {"service": "web:8000"}, "web=:32768"),
        ("published", {"service": '"web = 8000/tcp"'}, "web=:32768"),
        ("published", {"service": "web 8000"}, "web=:32768"),
        ("published", {"service": " web, api:8000 "}, "api=:32768 web=:32768"),
        ("two-ports", {"service": "web:8000 api:9000"}, "api=:32770 web=:32771"),
        ("two-ports", {"service": "web:8000 web:9000"}, "web=:32770 web=:32771"),
        ("on-host", {}, "web=:8000"),
        ("healthy", {"network": "shop_default"}, "web=172.19.0.2:8000"),
        ("healthy", {"network": "default"}, "web=172.19.0.2:8000"),
        ("healthy", {"network": '"default"'}, "web=172.19.0.2:8000"),
        ("published", {"network": "bridge", "service": "web:9"}, "web=172.17.0.2:9"),
    ],
)
def test_a_service_is_at_its_published_port_or_at_the_containers_own_address(name, labels, expected):
    assert addresses(details(name, **labels)) == expected


@pytest.mark.parametrize(
    ("bindings", "agent_host", "expected"),
    [
        ([("0.0.0.0", "1"), ("::", "2")], HOST, ":1"),
        ([("0.0.0.0", "1"), ("::", "2")], "fd00::5", ":2"),
        ([("", "1")], "fd00::5", ":1"),
        ([("0.0.0.0", "1"), ("::", "")], HOST, ":1"),
        ([("::", "1"), ("10.0.0.6", "2")], HOST, "10.0.0.6:2"),
        ([("127.0.0.1", "1"), ("192.168.0.6", "2")], HOST, "192.168.0.6:2"),
        ([("127.0.0.1", "1")], "127.0.5.1", "127.0.0.1:1"),
        ([("127.0.0.1", "1")], "127.0.0.1", ":1"),
    ],
)
def test_the_announced_binding_is_reachable_for_the_agents_peers(bindings, agent_host, expected):
    assert addresses(published(*bindings), agent_host=agent_host) == f"web={expected}"


@pytest.mark.parametrize(
    ("bindings", "agent_host", "reason"),
    [
        ([("0.0.0.0", ""), ("::", "")], HOST, "no host port.*set the label gossip.network"),
        ([("0.0.0.0", "0")], HOST, "no host port"),
        ([("::", "1")], HOST, "only on ::: publish it on the agent's address 10.0.0.5"),
        ([("0.0.0.0", ""), ("::", "1")], HOST, "only on ::"),
        ([("0.0.0.0", "1")], "fd00::5", "only on 0.0.0.0"),
        ([("127.0.0.1", "1")], HOST, "only on 127.0.0.1"),
    ],
)
def test_an_unreachable_binding_is_an_error(bindings, agent_host, reason):
    with pytest.raises(LabelError, match=reason):
        addresses(published(*bindings), agent_host=agent_host)


def test_an_ipv6_address_is_in_brackets():
    networks = {"NetworkSettings.Networks": {"six": {"GlobalIPv6Address": "fd00::2"}}}
    assert addresses(details("healthy", networks, network="six")) == "web=[fd00::2]:8000"


def test_the_default_network_applies_to_containers_without_a_network_label():
    assert addresses(details("healthy"), default_network="shop_default") == "web=172.19.0.2:8000"
    assert addresses(details("published", network="bridge"), default_network="site") == "web=172.17.0.2:8000"
    assert addresses(details("published", network=""), default_network="site") == "web=:32768"
    assert addresses(details("on-host"), default_network="site") == "web=:8000"


@pytest.mark.parametrize(
    ("owner", "labels", "expected"),
    [
        ("published", {}, "web=:32768"),
        ("two-ports", {}, "web=:32771"),
        ("on-host", {}, "web=:8000"),
        ("published", {"network": "bridge"}, "web=172.17.0.2:8000"),
    ],
)
def test_a_container_that_shares_a_network_has_the_owners_addresses(owner, labels, expected):
    assert addresses(details("published", SHARING, **labels), details(owner)) == expected


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"State.Running": False}, "is not running"),
        ({"State.StartedAt": "2026-12-25T00:00:00.5Z"}, "has restarted"),
    ],
)
def test_a_shared_network_ends_with_its_owners_run(change, reason):
    with pytest.raises(LabelError, match=f"shares the network of published, which {reason}"):
        addresses(details("published", SHARING), details("published", change))


@pytest.mark.parametrize(
    ("name", "labels", "reason"),
    [
        ("published", {"service": ""}, "the label is empty: write NAME or NAME:PORT"),
        ("published", {"service": "web:0"}, "service 'web': '0' has no port in"),
        ("published", {"service": "$(id)"}, "'$(id)' is not a service name"),
        ("published", {"service": "web:81"}, "port 81 is not published on the host: publish it, or name a"),
        ("unpublished", {}, "no port is published on the host: publish it, or name a network"),
        ("two-ports", {}, "the container has the ports 8000, 9000: write web:PORT"),
        ("healthy", {"network": "site"}, "no address in the network 'site'; its networks are: shop_default"),
        (
            "unpublished",
            {"network": "default"},
            "no address in the network 'default'; its networks are: bridge",
        ),
    ],
)
def test_an_unusable_label_is_explained(name, labels, reason):
    with pytest.raises(LabelError) as caught:
        addresses(details(name, **labels))
    assert reason in str(caught.value)
