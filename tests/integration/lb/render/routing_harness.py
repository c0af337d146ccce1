"""Runs an HAProxy whose backends reply themselves, so that a test sees where a request is routed."""

import re
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha1
from pathlib import Path

from lb.haproxy.render.renderer import Renderer, default_template
from lb.policy.plan import make_plan
from lb.settings.loader import load_lb_config
from tests.support import haproxy_program
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, accepts_connections, eventually

TEMPLATES = {
    "built-in": default_template(),
    "restricted socket": default_template().replace(" mode 660 level admin", " mode 660 level user"),
}
"""Templates by name. "built-in" looks the routes up in a map, and "restricted socket" has a rule for each."""

_REPLY_RULE = b'    http-request return status 200 hdr reply "%[be_name] %[url,sha1,hex]" if TRUE'


@contextmanager
def serving(routes: Mapping[str, str], template: str, directory: Path) -> Iterator[int]:
    """Run HAProxy with the template of that name, and yield its port."""
    port, path = free_port(), directory / "haproxy.cfg"
    flags = {"routes": routes, "listen": (f"{HOST}:{port}",), "stats_bind": ""}
    files = {"admin_socket": f"{directory}/a.sock", "state_file": f"{directory}/state"}
    config = load_lb_config(flags | files, None, {})
    rendered = Renderer(config.render, TEMPLATES[template]).render(make_plan([], config.plan()).plan)
    path.write_bytes(re.sub(rb"(?m)^backend .*", rb"\g<0>\n" + _REPLY_RULE, rendered))
    (directory / "state").write_text("1\n")
    with haproxy_program.running(haproxy_program.command_line(path)) as process:
        eventually(lambda: process.poll() is not None or accepts_connections(HOST, port))
        assert process.poll() is None, "HAProxy rejects the file"
        yield port


def send(port: int, host: str | None, target: str) -> str:
    """Send a request, and return the backend's reply, or the status code if no backend has replied."""
    version_and_host = "HTTP/1.0" if host is None else f"HTTP/1.1\r\nHost: {host}"
    with socket.create_connection((HOST, port), TIMEOUT) as connection, connection.makefile() as stream:
        connection.sendall(f"GET {target} {version_and_host}\r\nConnection: close\r\n\r\n".encode())
        response = stream.read()
    found = re.search(r"(?m)^reply: (.*)", response)
    return found[1] if found else response.split()[1]


def reply_of(backend: str, target: str) -> str:
    """Return what `backend` replies if it gets `target` unchanged: its name, and a hash of `target`."""
    return f"{backend} {sha1(target.encode()).hexdigest().upper()}"
