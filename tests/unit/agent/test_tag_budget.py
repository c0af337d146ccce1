"""The addresses of all containers share the 512 bytes of an agent's tags."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from gossip.agent.docker.announcer import Allocation, allocate
from gossip.agent.docker.containers import ContainerServer
from gossip.drain.protocol import out_name
from gossip.drain.weights import Weight, advertised_weights
from gossip.serf.tags import encode_tags


def servers(service, count, since="2026"):
    return [
        ContainerServer(f"{since}-{number:04}", service, f"10.0.0.{number}:8000") for number in range(count)
    ]


def test_the_addresses_of_a_service_are_sorted_in_one_tag():
    addresses = [
        ContainerServer("2", "web", ":32768"),
        ContainerServer("1", "web", ":32769"),
        ContainerServer("3", "api", "10.0.0.1:80"),
    ]
    assert allocate(addresses, {"dc": "eu"}).tags == {"svc.web": ":32768 :32769", "svc.api": "10.0.0.1:80"}


def test_omitted_addresses_are_counted_and_the_oldest_containers_stay():
    before = allocate(servers("web", 40), {"dc": "eu"})
    names = before.tags["svc.web"].split()
    assert before.omitted == 40 - len(names) > 0
    assert set(names) == {f"10.0.0.{number}:8000" for number in range(len(names))}
    encode_tags({"dc": "eu", **before.tags})
    after = allocate([*servers("web", 40), ContainerServer("2027", "web", "10.0.0.0:1")], {"dc": "eu"})
    assert set(names) <= set(after.tags["svc.web"].split())


def test_a_large_service_leaves_room_for_a_small_one():
    both = allocate([*servers("web", 100), *servers("zoo", 1, since="2027")], {})
    assert both.tags["svc.zoo"] == "10.0.0.0:8000"


@pytest.mark.parametrize("tag", ["svc.web", out_name("svc.web")])
def test_a_configured_service_wins_over_containers_even_while_drained(tag):
    assert allocate(servers("web", 2), {tag: "8000"}) == Allocation({}, 0, ("web",))


def test_a_drained_service_keeps_its_tag_without_containers_even_if_the_tags_are_full():
    full = allocate(servers("api", 100), {"dc": "eu"}, {"svc.web"})
    assert full.tags["svc.web"] == ""
    encode_tags({"dc": "eu", **full.tags})
    assert allocate(servers("web", 1), {}, {"svc.web"}).tags == {"svc.web": "10.0.0.0:8000"}
    assert allocate([], {"svc.web": "8000"}, {"svc.web"}).tags == {}


def test_full_tags_have_room_for_a_deploy():
    full = allocate([*servers("web", 40), *servers("api", 40)], {"dc": "eu"}).tags
    encode_tags({"dc": "eu"} | {out_name(tag): addresses for tag, addresses in full.items()})


@given(
    st.lists(
        st.tuples(st.sampled_from(["a", "web", "a-long-name" * 4]), st.integers(1, 65535)), max_size=120
    ),
    st.dictionaries(st.text("abc", min_size=1, max_size=9), st.text("abc", max_size=40), max_size=20),
)
def test_the_tags_always_fit_and_little_room_is_wasted(addresses, others):
    assume(len(repr(others)) < 400)
    result = allocate([ContainerServer("", name, f":{port}") for name, port in addresses], others)
    size = len(encode_tags(others | result.tags))
    assert not result.omitted or size > 512 - 3 * 4 - len("svc.") - 44 - len(" :65535")


@given(st.lists(st.sampled_from([None, Weight(0), Weight(12.25, is_share=True)]), max_size=40))
def test_a_container_is_announced_only_together_with_its_weight(weights):
    found = [s._replace(weight=w) for s, w in zip(servers("web", len(weights)), weights, strict=True)]
    tags = allocate(found, {}).tags
    encode_tags(tags)
    announced = tags.get("svc.web", "").split()
    expected = {s.address: s.weight for s in found if s.weight and s.address in announced}
    assert advertised_weights(tags, "web", announced) == expected


def test_a_weight_tag_of_the_agent_replaces_the_labels():
    canary = ContainerServer("1", "web", ":80", Weight(5, is_share=True))
    assert allocate([canary], {"weight:web": "7"}).tags == {"svc.web": ":80", "weight.web": "80@5%"}
    assert allocate([canary], {"weight.web": "7"}).tags == {"svc.web": ":80"}
