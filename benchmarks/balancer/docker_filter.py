"""A read-only proxy for Docker's socket, which lists and reports only the containers with one label.

Both contenders reach Docker through this proxy. Other containers on the machine are therefore neither
advertised nor inspected, and their events cost no CPU time. Network events have no labels and are dropped.
"""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from tests.e2e.containers.relay import ENGINE

FILTERED_PATHS = ("/events", "/containers/json")
CHUNK_BYTES = 65536


def add_label_filter(target: str, label: str) -> str:
    """Return the request target, restricted to `label` if it lists containers or subscribes to events."""
    url = urlsplit(target)
    if not url.path.endswith(FILTERED_PATHS):
        return target
    query = dict(parse_qsl(url.query))
    # Docker accepts the values of a filter as a list, or as the keys of an object.
    filters = {name: list(values) for name, values in json.loads(query.get("filters", "{}")).items()}
    filters.setdefault("label", []).append(label)
    return f"{url.path}?{urlencode(query | {'filters': json.dumps(filters)})}"


@contextmanager
def filtered_socket(path: Path, label: str) -> Iterator[None]:
    """Listen on `path` until the block ends. `label` has the form KEY=VALUE."""

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as engine, suppress(OSError):
                engine.connect(ENGINE)
                threading.Thread(target=_copy, args=(engine, self.connection), daemon=True).start()
                while (line := self.rfile.readline()).startswith((b"GET ", b"HEAD ")):
                    method, target, version = line.decode().split()
                    head = f"{method} {add_label_filter(target, label)} {version}\r\n".encode()
                    while (header := self.rfile.readline()).strip():
                        head += header
                    engine.sendall(head + b"\r\n")
                engine.shutdown(socket.SHUT_RDWR)

    with ThreadingUnixStreamServer(str(path), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
