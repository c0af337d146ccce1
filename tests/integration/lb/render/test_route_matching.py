"""Real HAProxy routes every spelling of a request as an independent model of the route table does."""

import re
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from hashlib import sha1
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import MAX_PARENT_SEGMENTS, MAX_PATH
from lb.policy.plan import make_plan
from lb.settings.loader import load_lb_config
from tests.support.paths import ROOT
from tests.support.real_haproxy import HOST, free_port

pytestmark = pytest.mark.haproxy

HOSTS = ("a.example", "x.a.example", "*.a.example", "*.example", "*")
PATHS = ("/api", "/api/v2", "/caf%c3%a9", "/a%2Fb", "/a%20b", "/a+b", "/100%25", "/api%3Bx")
ROUTES = [*(host + path for host in HOSTS for path in PATHS), "a.example", "*.a.example", "*"]
TABLE = {route: f"b{number}" for number, route in enumerate(ROUTES)}
RELEASED = (ROOT / "tests/compat/files/template-432d58f.j2").read_text()
PRINT_RULES = "{% for rule in route_rules %}\n    {{ rule|safe }}\n{% endfor %}\n"
TEMPLATES = {
    "built-in": default_template(),
    "restricted socket": default_template().replace(" mode 660 level admin", " mode 660 level user"),
    "released": RELEASED,
    "short conditions": RELEASED.replace("route.condition", "route.short_condition").replace(
        "{% for route in", PRINT_RULES + "{% for route in"
    ),
}


@pytest.fixture(
    scope="module",
    params=["built-in", *(pytest.param(name, marks=pytest.mark.system) for name in list(TEMPLATES)[1:])],
)
def haproxy(request, tmp_path_factory):
    """Yield the template's name and HAProxy's port."""
    with serving(TABLE, request.param, tmp_path_factory.mktemp("routes")) as port:
        yield request.param, port


@contextmanager
def serving(table, template, directory):
    """Run HAProxy and yield its port. Backends reply with their name and a hash of the URL."""
    port = free_port()
    flags = {"routes": table, "listen": (f"{HOST}:{port}",), "stats_bind": ""}
    files = {"admin_socket": f"{directory}/a.sock", "state_file": f"{directory}/state"}
    config = load_lb_config(flags | files, None, {})
    rendered = Renderer(config.render, TEMPLATES[template]).render(make_plan([], config.plan()).plan)
    reply = rb'\g<0>\n    http-request return status 200 hdr reply "%[be_name] %[url,sha1,hex]" if TRUE'
    (directory / "haproxy.cfg").write_bytes(re.sub(rb"(?m)^backend .*", reply, rendered))
    (directory / "state").write_text("1\n")
    with subprocess.Popen(["haproxy", "-db", "-f", directory / "haproxy.cfg"]) as process:
        try:
            for _ in range(2000):
                assert process.poll() is None
                with suppress(ConnectionRefusedError), socket.create_connection((HOST, port)):
                    break
                time.sleep(0.01)
            yield port
        finally:
            process.kill()


def reply_to(port, host, target):
    """Return the reply of the backend, or the status code if no backend replied."""
    with socket.create_connection((HOST, port), timeout=20) as connection, connection.makefile() as stream:
        version = "HTTP/1.0" if host is None else f"HTTP/1.1\r\nHost: {host}"
        connection.sendall(f"GET {target} {version}\r\nConnection: close\r\n\r\n".encode())
        response = stream.read()
    found = re.search(r"(?m)^reply: (.*)", response)
    return found[1] if found else response.split()[1]


def reply_of(route, target):
    return f"{TABLE[route]} {sha1(target.encode()).hexdigest().upper()}"


def segments_of(path):
    segments = []
    for raw in path.partition("?")[0].split("/"):
        segment = unquote_to_bytes(raw.partition(";")[0])
        if re.search("%(?![0-9A-Fa-f]{2})", raw.partition(";")[0]):
            segments.append(None)  # a segment with an invalid escape equals no segment of a route
        elif segment == b"..":
            del segments[-1:]
        elif segment not in (b"", b"."):
            segments.append(segment)
    return segments


def expected_route(host, target):
    host, segments = host.partition(":")[0].lower().rstrip("."), segments_of(target)
    matches = []
    for route in ROUTES:
        pattern, _, path = route.partition("/")
        prefix = segments_of(path)
        is_for_host = host.endswith(pattern[1:]) if pattern.startswith("*") else host == pattern
        if is_for_host and segments[: len(prefix)] == prefix:
            matches.append((host == pattern, len(pattern), len(prefix), route))
    return max(matches)[-1]


SEGMENTS = st.sampled_from(
    [
        *(
            "api",
            "%61pi",
            "%2561pi",
            "API",
            "apis",
            "api;jsessionid=1",
            "api%3bx",
            "api%2Fv2",
            "api%00",
            "v2",
        ),
        *(
            "caf%C3%A9",
            "caf%c3%A9",
            "a%2fb",
            "a%252Fb",
            "a%20b",
            "a+b",
            "a%2Bb",
            "100%25",
            "100%",
            "%%",
            "%0a",
        ),
        *("", ".", "..", "%2e%2E", ".%2e", "..;x", "...", "..x", "%252e%252e", "..%2F", ";"),
    ]
)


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
    assert reply_to(haproxy[1], host, target) == reply_of(expected_route(host, target), target)


def test_path_with_too_many_parent_segments_matches_no_path_route(haproxy):
    template, port = haproxy
    at_limit = "/api" + "/x/.." * MAX_PARENT_SEGMENTS
    assert reply_to(port, "a.example", at_limit) == reply_of("a.example/api", at_limit)
    beyond = f"{at_limit}/.."
    expected = reply_of("a.example", beyond) if template == "released" else "400"
    assert reply_to(port, "a.example", beyond) == expected


LONGEST_PATH = "/" + "a" * (MAX_PATH - 1)
ANY_HOSTS = (*HOSTS, "*.x.a.example", "*.long-name.example", "example", "bind", "backend.example")
ANY_PATHS = ("", *PATHS, "/api/v2/api", "/a:b@c~", "/%0A%23%24", "/%00", "/%FF", LONGEST_PATH)
REQUEST_HOSTS = (
    *(host.replace("*", label) for host in ANY_HOSTS for label in ("*", "z", "Z.y", "")),
    *(None, "A.example.:80", "z..example", "a.example/api", "route:a.example", "z" * 7000 + ".a.example"),
)
REQUEST_TARGETS = (
    *(path + end for path in ANY_PATHS for end in ("/", "/x", "x", "/../api", "?/") if path or "/" in end[0]),
    *("/a%3Ab%40c%7e", "/%ff", "/api/" + "%ff" * 2000),
)


@settings(max_examples=6, deadline=None)
@given(
    routes=st.sets(
        st.tuples(st.sampled_from(ANY_HOSTS), st.sampled_from(ANY_PATHS)), min_size=1, max_size=60
    ),
    rng=st.randoms(use_true_random=True),
)
def test_lookup_chooses_the_same_backend_as_one_rule_for_each_route(tmp_path_factory, routes, rng):
    table = {host + path: f"b{number}" for number, (host, path) in enumerate(sorted(routes))}
    with (
        serving(table, "built-in", tmp_path_factory.mktemp("lookup")) as lookup,
        serving(table, "short conditions", tmp_path_factory.mktemp("rules")) as rules,
    ):
        for _ in range(100):
            request = rng.choice(REQUEST_HOSTS), rng.choice(REQUEST_TARGETS)
            assert reply_to(lookup, *request) == reply_to(rules, *request), request
