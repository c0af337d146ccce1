"""Real HAProxy routes every spelling of a request as an independent model of the route table does."""

import re
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from lb.haproxy.render.routes import MAX_PARENT_SEGMENTS, MAX_PATH
from tests.integration.lb.render.routing_harness import TEMPLATES, reply_of, send, serving

pytestmark = pytest.mark.haproxy

HOSTS = ("a.example", "x.a.example", "*.a.example", "*.example", "*")
PATHS = ("/api", "/api/v2", "/caf%c3%a9", "/a%2Fb", "/a%20b", "/a+b", "/100%25", "/api%3Bx")
ROUTES = [*(host + path for host in HOSTS for path in PATHS), "a.example", "*.a.example", "*"]
BACKEND_OF = {route: f"b{number}" for number, route in enumerate(ROUTES)}


class Running(NamedTuple):
    template: str
    port: int


@pytest.fixture(
    scope="module",
    params=[
        name if name == "built-in" else pytest.param(name, marks=pytest.mark.system) for name in TEMPLATES
    ],
)
def haproxy(request, tmp_path_factory):
    """Provide an HAProxy with `ROUTES`, once for each template."""
    with serving(BACKEND_OF, request.param, tmp_path_factory.mktemp("routes")) as port:
        yield Running(request.param, port)


# --- the model


class Specificity(NamedTuple):
    """Of the routes that match a request, the one with the highest value wins."""

    is_exact_host: bool
    host_length: int
    path_segments: int


def normalized_segments(target):
    """Return the decoded segments of a path, without its query, parameters and dot segments."""
    path, _, _query = target.partition("?")
    segments = []
    for raw in path.split("/"):
        encoded, _, _parameters = raw.partition(";")
        segment = unquote_to_bytes(encoded)
        if re.search("%(?![0-9A-Fa-f]{2})", encoded):
            segments.append(None)  # a segment with an invalid escape equals no segment of a route
        elif segment == b"..":
            del segments[-1:]
        elif segment not in (b"", b"."):
            segments.append(segment)
    return segments


def matches_host(pattern, host):
    if pattern.startswith("*"):
        return host.endswith(pattern.removeprefix("*"))
    return host == pattern


def expected_backend(host_header, target):
    host = host_header.partition(":")[0].lower().rstrip(".")
    segments = normalized_segments(target)
    matches = {}
    for route in ROUTES:
        pattern, _, path = route.partition("/")
        prefix = normalized_segments(path)
        if matches_host(pattern, host) and segments[: len(prefix)] == prefix:
            matches[route] = Specificity(host == pattern, len(pattern), len(prefix))
    return BACKEND_OF[max(matches, key=matches.get)]


# --- HAProxy against the model

LIKE_API = ["api", "%61pi", "%2561pi", "API", "apis", "api;jsessionid=1", "api%3bx", "api%2Fv2", "api%00"]
ESCAPES = ["caf%C3%A9", "caf%c3%A9", "a%2fb", "a%252Fb", "a%20b", "a+b", "a%2Bb", "100%25", "%0a"]
INVALID_ESCAPES = ["100%", "%%"]
LIKE_DOT_SEGMENTS = ["", ".", "..", "%2e%2E", ".%2e", "..;x", "...", "..x", "%252e%252e", "..%2F", ";"]
SEGMENTS = st.sampled_from([*LIKE_API, "v2", *ESCAPES, *INVALID_ESCAPES, *LIKE_DOT_SEGMENTS])


@settings(max_examples=300, deadline=None)
@given(
    host=st.sampled_from(
        ["a.example", "A.Example.:8080", "x.a.example", "z.y.a.example", "ba.example", "example", "[::1]:80"]
    ),
    segments=st.lists(SEGMENTS, min_size=1, max_size=7),
    query=st.sampled_from(["", "?/../api"]),
)
@example(host="a.example", segments=["api", "..", "x"], query="")
@example(host="a.example", segments=["", "api"], query="")
@example(host="a.example", segments=["api", "%41" * 4500], query="")
@example(host="a.example", segments=["api", "%" * 14000, "..", "..", "x"], query="")
@example(host="a.example", segments=["api;" + "%" * 14000, "v2"], query="")
def test_request_reaches_the_backend_of_its_route_with_its_path_unchanged(haproxy, host, segments, query):
    target = "/" + "/".join(segments) + query
    assert send(haproxy.port, host, target) == reply_of(expected_backend(host, target), target)


def test_path_with_too_many_parent_segments_matches_no_path_route(haproxy):
    at_limit = "/api" + "/x/.." * MAX_PARENT_SEGMENTS
    assert send(haproxy.port, "a.example", at_limit) == reply_of(BACKEND_OF["a.example/api"], at_limit)

    beyond = f"{at_limit}/.."
    assert send(haproxy.port, "a.example", beyond) == "400"


# --- the map against the rules, for random route tables

LONGEST_PATH = "/" + "a" * (MAX_PATH - 1)
ANY_HOSTS = (*HOSTS, "*.x.a.example", "*.long-name.example", "example", "bind", "backend.example")
ANY_PATHS = ("", *PATHS, "/api/v2/api", "/a:b@c~", "/%0A%23%24", "/%00", "/%FF", LONGEST_PATH)
ANY_ROUTES = st.tuples(st.sampled_from(ANY_HOSTS), st.sampled_from(ANY_PATHS)).map("".join)

NEAR_HOSTS = [host.replace("*", label) for host in ANY_HOSTS for label in ("*", "z", "Z.y", "")]
ODD_HOSTS = [
    None,
    "A.example.:80",
    "z..example",
    "a.example/api",
    "route:a.example",
    "z" * 7000 + ".a.example",
]
ENDINGS = ("/", "/x", "x", "/../api", "?/")
NEAR_TARGETS = [path + end for path in ANY_PATHS for end in ENDINGS if (path + end).startswith("/")]
ODD_TARGETS = ["/a%3Ab%40c%7e", "/%ff", "/api/" + "%ff" * 2000]


@settings(max_examples=6, deadline=None)
@given(routes=st.sets(ANY_ROUTES, min_size=1, max_size=60), rng=st.randoms(use_true_random=True))
def test_lookup_chooses_the_same_backend_as_one_rule_for_each_route(tmp_path_factory, routes, rng):
    table = {route: f"b{number}" for number, route in enumerate(sorted(routes))}
    with (
        serving(table, "built-in", tmp_path_factory.mktemp("lookup")) as lookup_port,
        serving(table, "restricted socket", tmp_path_factory.mktemp("rules")) as rules_port,
    ):
        for _ in range(100):
            host, target = rng.choice(NEAR_HOSTS + ODD_HOSTS), rng.choice(NEAR_TARGETS + ODD_TARGETS)
            assert send(lookup_port, host, target) == send(rules_port, host, target), (host, target)
