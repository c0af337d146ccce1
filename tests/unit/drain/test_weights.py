"""The format of the weight tags, and weights in ``--service``."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.config.service_spec import parse_label, parse_services, split_weights
from gossip.drain.weights import (
    Weight,
    advertised_weights,
    decode_weights,
    encode_weights,
    has_invalid_weight,
    parse_weight,
)

WEIGHTS = st.integers(0, 256).map(Weight) | st.integers(0, 10_000).map(lambda n: Weight(n / 100, True))
INSTANCES = st.sampled_from(["", "80", "8001", "10.0.0.1:80", "[fd00::1]:80"])


@given(st.dictionaries(INSTANCES, WEIGHTS))
def test_encoded_weights_decode_to_the_same_weights(weights):
    value = encode_weights(weights)
    assert decode_weights(value) == weights
    assert not has_invalid_weight({"weight.web": value}, "web")


@given(st.text() | st.text("0123456789.%@: "))
def test_any_tag_value_gives_only_weights_in_range(value):
    for weight in decode_weights(value).values():
        assert 0 <= weight.value <= (100 if weight.is_share else 256)


@pytest.mark.parametrize(
    "text", ["", "257", "-1", "1.5", "100.01%", "0.001%", "%", "5%%", "nan", "\u0665", "5\n"]
)
def test_invalid_weight_is_rejected(text):
    with pytest.raises(ValueError, match="such as 5%"):
        parse_weight(text)


@pytest.mark.parametrize(
    ("tags", "expected"),
    [
        ({}, {}),
        ({"weight.web": "50"}, {"1": "50", ":2": "50", ":3": "50"}),
        ({"weight.web": "6%"}, {"1": "2%", ":2": "2%", ":3": "2%"}),
        ({"weight.web": "6% 2@0 9@1%"}, {"1": "3%", ":2": "0", ":3": "3%"}),
        ({"weight.web": "2@5% 3@7", "weight:web": "2@20%"}, {":2": "20%", ":3": "7"}),
        ({"weight.web": "2@5%", "weight:web": "9"}, {"1": "9", ":2": "9", ":3": "9"}),
        ({"weight.web": "2@5% 3@x", "weight:web": "y"}, {":2": "5%"}),
    ],
)
def test_the_override_and_then_the_instance_take_precedence(tags, expected):
    weights = advertised_weights(tags, "web", ["1", ":2", ":3"])
    assert {endpoint: str(weight) for endpoint, weight in weights.items()} == expected


@given(st.dictionaries(INSTANCES.filter(bool), st.none() | WEIGHTS, min_size=1), st.sampled_from(" ,"))
def test_weights_in_a_service_setting_reach_their_endpoints(weights, separator):
    text = separator.join(key if weight is None else f"{key}@{weight}" for key, weight in weights.items())
    services = parse_services(f"web={text}")
    assert services == parse_services({"web": text}) == parse_services(services)
    endpoints, value = split_weights(services["web"])
    assert endpoints.split() == list(weights)
    expected = {endpoint: weight for endpoint, weight in weights.items() if weight is not None}
    assert advertised_weights({"weight.web": value}, "web", endpoints.split()) == expected


@pytest.mark.parametrize(
    ("text", "error"),
    [("web=8001@", "not a weight"), ("web=8001@300", "not a weight"), ("web=@5%", "has no port")],
)
def test_invalid_weight_in_a_service_setting_is_rejected(text, error):
    with pytest.raises(ValueError, match=error):
        parse_services(text)


def test_weight_in_the_service_label_points_to_the_weight_label():
    with pytest.raises(ValueError, match=r"gossip\.weight"):
        parse_label("web:80@5%")
