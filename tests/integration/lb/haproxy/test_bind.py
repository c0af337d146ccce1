"""Parsing of listener addresses in every form, compared with what a real HAProxy binds."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from lb.haproxy.config.bind import Listener, listeners, peers
from tests.integration.lb.haproxy.bind_harness import listening
from tests.support import haproxy_program
from tests.support.real_haproxy import HOST

OTHER = HOST.replace("127.4.", "127.5.")
ENVIRONMENT = {"SITE": HOST, "LIST": f"{HOST}:PORT tfo name x"}
FORMS = {
    # Maps each address form to the hosts that HAProxy listens on.
    ":PORT": {"0.0.0.0"},
    "*:PORT": {"0.0.0.0"},
    "HOST:PORT": {HOST},
    ":::PORT v4v6": {"::"},
    ":::PORT v6only": {"::"},
    "[::]:PORT": {"::"},
    "::1:PORT": {"::1"},
    "[0:0::1]:PORT": {"::1"},
    "[::ffff:HOST]:PORT": {HOST},
    "ipv4@HOST:PORT": {HOST},
    "ipv4@:PORT": {"0.0.0.0"},
    "ipv6@:PORT": {"::"},
    "ipv6@*:PORT": {"::"},
    "tcp6@:::PORT": {"::"},
    "stream+ipv4@HOST:PORT": {HOST},
    "HOST:PORT,OTHER:PORT": {HOST, OTHER},
    '"HOST:PORT"': {HOST},
    "'HOST':PORT": {HOST},
    '"${SITE}:PORT"': {HOST},
    "${SITE}:PORT": {HOST},
    "$SITE:PORT": {HOST},
    '"${NOBODY-OTHER}:PORT"': {OTHER},
    '"${LIST[*]}"': {HOST},
    "${SET}:PORT": {OTHER},
    "localhost:PORT": {"127.0.0.1"},
    "PATH": set(),
    "unix@PATH": set(),
    "abns@PATH": set(),
}


def with_placeholders_filled(text: str, port: int, folder: Path) -> str:
    for word, value in (("PORT", port), ("HOST", HOST), ("OTHER", OTHER), ("PATH", folder / "s")):
        text = text.replace(word, str(value))
    return text


@pytest.fixture
def ports() -> Iterator[dict[str, int]]:
    """Reserve a port for each form. HAProxy can bind these ports, but a bind to port 0 cannot get them."""
    with ExitStack() as stack:
        reserved = {form: stack.enter_context(socket.socket()) for form in FORMS}
        for each in reserved.values():
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            each.bind(("0.0.0.0", 0))
        yield {form: each.getsockname()[1] for form, each in reserved.items()}


@pytest.mark.haproxy
@pytest.mark.needs("ipv6")
def test_listeners_match_what_haproxy_binds_for_each_address_form(
    tmp_path: Path, ports: dict[str, int]
) -> None:
    binds = [
        f"    bind {with_placeholders_filled(form, port, tmp_path / str(port))}"
        for form, port in ports.items()
    ]
    text = "\n".join(
        (f"global\n    setenv SET {OTHER}\nfrontend f\n    mode http\n    timeout client 1s", *binds, "")
    )
    for port in ports.values():
        (tmp_path / str(port)).mkdir()
    (tmp_path / "cfg").write_text(text)
    environment = {
        name: with_placeholders_filled(value, ports['"${LIST[*]}"'], tmp_path)
        for name, value in ENVIRONMENT.items()
    }
    expected = {(host, ports[form]) for form, hosts in FORMS.items() for host in hosts}
    command = haproxy_program.command_line(tmp_path / "cfg")
    with haproxy_program.running(command, env=os.environ | environment) as haproxy:
        until = time.monotonic() + 20
        while listening(haproxy.pid) != expected and time.monotonic() < until:
            time.sleep(0.05)
        assert listening(haproxy.pid) == expected
    assert {(each.host, each.port) for each in listeners(text.encode(), environment)} == expected


def hosts(text: str, **variables: str) -> set[str]:
    return {str(listener) for listener in listeners(text.encode(), variables or None)}


@pytest.mark.parametrize(
    ("bind", "found"),
    [
        ("10.0.0.1:80-82", {"10.0.0.1:80", "10.0.0.1:81", "10.0.0.1:82"}),
        ("mptcp@10.0.0.1:80", {"10.0.0.1:80"}),
        ("example.org:80", {":80"}),
        ("127.1:80", {":80"}),
        ("quic4@:443", set()),
        ("udp@:514", set()),
        ("fd@7", set()),
        ("10.0.0.1", set()),
        (":99999", set()),
        (":0", set()),
        (":65535", {"0.0.0.0:65535"}),
        (":65535-65536", set()),
        ("80", set()),
        ("/run/a:80", set()),
        ("dgram+ipv4@:514", set()),
        ("$UNKNOWN${EMPTY-}:80", set()),
        ("${EMPTY-}:80", {"0.0.0.0:80"}),
        ("$UNKNOWN:80", set()),
        ("", set()),
    ],
)
def test_other_address_forms(bind: str, found: set[str]) -> None:
    assert hosts(f"frontend f\n    bind {bind}\n") == found


def test_tcp_stats_socket_is_a_listener() -> None:
    assert hosts("global\n stats socket ipv4@10.0.0.1:9999 level admin\n stats socket /run/x\n") == {
        "10.0.0.1:9999"
    }


def test_only_the_global_section_has_sockets_and_variables() -> None:
    assert hosts("frontend f\n setenv P 81\n stats socket :82\n bind :$P\n") == set()
    assert hosts("global\n setenv P\n log x :82\nfrontend f\n bind :$P\n") == set()


def test_listener_has_the_options_after_its_address() -> None:
    found = listeners(b"global\n stats socket :1 level admin\nfrontend f\n bind :2 ssl\n")
    assert {each.port: options for each, options in found.items()} == {1: ("level", "admin"), 2: ("ssl",)}


def test_setenv_applies_only_to_later_lines() -> None:
    text = "global\n {} PORT 81\nfrontend f\n bind :$PORT\n"
    assert hosts(text.format("setenv"), PORT="80") == {"0.0.0.0:81"}
    assert hosts(text.format("presetenv"), PORT="80") == {"0.0.0.0:80"}
    assert hosts(text.format("presetenv")) == {"0.0.0.0:81"}


def test_peer_addresses_are_found() -> None:
    lines = (
        "peers p",
        "peer a 10.0.0.1:1024",
        "server b 10.0.0.2:1024 ssl",
        "server c",
        "log x 10.0.0.4:1",
        "backend b",
        "server x 10.0.0.3:1",
    )
    text = "\n ".join(lines).encode()
    assert peers(text) == {Listener("10.0.0.1", 1024), Listener("10.0.0.2", 1024)}
