"""The parser for services: every spelling gives the same value, and every error shows a form that works."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.config.service_spec import parse_label, parse_services
from gossip.text.host_port import host_port

names = st.from_regex(r"[a-z][a-z0-9_.-]{0,6}", fullmatch=True)
ports = st.integers(1, 65535)
hosts = st.ip_addresses().filter(lambda address: not address.is_unspecified).map(str)
endpoints = ports.map(str) | st.builds(host_port, hosts | st.just(""), ports)
services = st.dictionaries(
    names, st.lists(endpoints, min_size=1, max_size=3, unique=True), min_size=1, max_size=3
)
fragments = st.sampled_from(
    [*"=:,; \n\"'[]{}/*-.#\x00\u2028é", "web", "80", "::1", "10.0.0.1", "tcp", "http://"]
)
texts = st.text() | st.lists(fragments).map("".join)


@given(
    services,
    st.sampled_from(["=", " = ", ":", ": ", " : ", " "]),
    st.sampled_from([",", ", ", ";", "\n", "\r\n", " ", "\t", "\xa0"]),
    st.sampled_from(["", "/tcp", "/TCP"]),
    st.sampled_from(["{}", '"{}"', "“{}”", " {} ", "\ufeff{}\r\n", "[{}]", "{},"]),
)
def test_every_spelling_gives_the_same_services(wanted, assign, separator, suffix, wrapper):
    tags = {name: " ".join(found) for name, found in wanted.items()}
    items = [f"{name}{assign}{endpoint}{suffix}" for name, found in wanted.items() for endpoint in found]
    assert parse_services(wrapper.format(separator.join(items))) == tags
    assert parse_services([wrapper.format(item) for item in items]) == tags


@given(services)
def test_tables_json_and_printed_tags_parse_to_the_same_services(wanted):
    tags = {name: " ".join(found) for name, found in wanted.items()}
    printed = ",".join(f"{name}={value}" for name, value in tags.items())
    for value in (wanted, tags, printed, json.dumps(wanted), json.dumps(tags, separators=(",", ":"))):
        assert parse_services(value) == tags


@given(
    st.lists(st.tuples(names, st.none() | ports), min_size=1, unique=True), st.sampled_from([":", "=", " "])
)
def test_label_round_trips_with_and_without_ports(wanted, assign):
    label = ", ".join(name if port is None else f"{name}{assign}{port}" for name, port in wanted)
    assert parse_label(label) == wanted


@given(texts, st.sampled_from([parse_services, parse_label]))
def test_any_text_is_accepted_or_rejected_with_one_line_of_advice(text, parse):
    try:
        result = parse(text)
    except ValueError as error:
        message = str(error)
    else:
        assert parse is parse_label or parse_services(result) == result
        return
    assert message.isprintable()
    assert len(message) < 400
    assert "write " in message or "add the " in message


@pytest.mark.parametrize(
    "endpoint", ["localhost:8001", "0.0.0.0:8001", "*:8001", "[::]:8001", "http://localhost:8001/", "08001"]
)
def test_spellings_of_this_host_become_the_port(endpoint):
    assert parse_services(f"web={endpoint}") == parse_services({"web": endpoint}) == {"web": "8001"}


def test_released_names_with_colons_or_only_digits_keep_their_meaning():
    assert parse_services("a:b=8001,404=127.0.0.1:80") == {"a:b": "8001", "404": "127.0.0.1:80"}


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("web=80:8001", "port mapping"),
        ("web=db.internal:8001", "not an IP address"),
        ("web=8001 db.internal:8002", "not an IP address"),
        ("web=53/udp", "not a plain TCP port"),
        ("web=https://10.0.0.1:443", "not a plain TCP port"),
        ("web=8001-8003", "no port in 1..65535"),
        ("web=0", "no port in 1..65535"),
        ("web", "has no port"),
        ("8001", "no service name"),
        ("10.0.0.1:8001", "no service name"),
        ("w/b=8001", "not a service name"),
        ({"web": []}, "has no port"),
        ({"web": True}, "expected a port"),
        ({"web": {"v2": 8001}}, "name with a dot in quotes"),
        ([8001], "NAME=PORT"),
    ],
)
def test_service_that_could_never_serve_is_rejected(value, reason):
    with pytest.raises(ValueError, match=reason):
        parse_services(value)


@pytest.mark.parametrize(
    ("label", "expected"),
    [
        ('"web"', [("web", None)]),
        ("web api:81", [("web", None), ("api", 81)]),
        ("- web\n- api", [("web", None), ("api", None)]),
        ("web: 80, 81/tcp", [("web", 80), ("web", 81)]),
        ("web web", [("web", None)]),
    ],
)
def test_label_may_leave_out_the_port(label, expected):
    assert parse_label(label) == expected


@pytest.mark.parametrize("label", ["", '""', "8000", "web=10.0.0.1:80", "web:80:8000", "web:http"])
def test_label_without_a_name_or_with_an_address_is_rejected(label):
    with pytest.raises(ValueError, match="write "):
        parse_label(label)
