"""A real HAProxy whose requests wait, without gossip-lb, and an application that reports what it receives."""

import csv
import json
import re
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from hashlib import sha256
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded
from msgspec.structs import replace

from lb.haproxy.api.blocking_socket import send_command
from lb.haproxy.api.reload_state import EMPTY_STATE
from lb.haproxy.backend.waiting.script import COPY_NAME, SCRIPT
from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.variables import HostFacts
from tests.support import haproxy_program
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.rendering import RELEASED_TEMPLATE
from tests.support.waiting import TIMEOUT, eventually

CLIENT = f"{HOST}7"
STORED = Path(__file__).parents[3] / "compat/files"
KINDS = ("generated", "released template", "user-managed")
USER_CONFIG = """global
    zero-warning
    maxconn 1000
defaults
    mode http
    timeout connect 4s
    timeout client 50s
    timeout server 50s
    option forwardfor
frontend site
    bind {bind}
    default_backend web
backend web
"""


class Reply(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with suppress(OSError):
            if self.rfile.peek(3).startswith(b"PRI"):
                self._serve_grpc()
            else:
                super().handle()

    def _record(self, path, headers, body):
        """Note the request, and return the body of its response."""
        seen = {"path": path, "headers": sorted(headers), "body": sha256(body).hexdigest()}
        self.server.application.requests.append(seen)
        return json.dumps({**seen, "port": self.server.server_port}).encode()

    def _serve_grpc(self):
        connection = H2Connection(H2Configuration(client_side=False, header_encoding="ascii"))
        connection.initiate_connection()
        while data := self.rfile.read1():
            for event in connection.receive_data(data):
                if isinstance(event, RequestReceived):
                    headers, body = event.headers, b""
                elif isinstance(event, DataReceived):
                    body += event.data
                elif isinstance(event, StreamEnded) and (":path", "/missing") in headers:
                    status = [(":status", "200"), ("grpc-status", "5")]
                    connection.send_headers(event.stream_id, status, end_stream=True)
                elif isinstance(event, StreamEnded):
                    connection.send_headers(event.stream_id, [(":status", "200")])
                    connection.send_data(event.stream_id, self._record(dict(headers)[":path"], headers, body))
                    connection.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)
            self.wfile.write(connection.data_to_send())

    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        text = self._record(self.path, self.headers.items(), body)
        self.close_connection = True
        if self.headers.get("Upgrade"):
            self.wfile.write(b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: websocket\r\n")
            self.wfile.write(b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n")
            self.wfile.write(self.rfile.readline())
        elif self.path.endswith("/hang"):
            self.rfile.read()
        elif self.server.application.closes:
            self.server.application.closes -= 1
        elif not self.path.endswith("/close"):
            head = (
                f"HTTP/1.1 {self.headers.get('Reply-Status', 200)} OK",
                self.headers.get("Reply-Header", "Set-Cookie: app=1"),
                *("Content-Type: application/json", "Connection: close", f"Content-Length: {len(text)}"),
            )
            self.wfile.write("\r\n".join((*head, "", "")).encode() + text)

    do_GET = do_POST = respond  # noqa: N815 - the base class chooses the names

    def log_message(self, *_):
        pass


class Application:
    """A web server that can stop and start again. `requests` describes each request that it has run."""

    def __init__(self):
        self.port = free_port()
        self.requests = []
        self.closes = 0  # how many of the next requests have their connection closed without a response
        self.tls = None  # the context for the next start
        self._server = None

    @property
    def paths(self):
        return [request["path"] for request in self.requests]

    def start(self):
        self._server = ThreadingHTTPServer((HOST, self.port), _Handler, bind_and_activate=False)
        self._server.application, self._server.request_queue_size = self, 512
        if self.tls:
            self._server.socket = self.tls.wrap_socket(
                self._server.socket, True, do_handshake_on_connect=False
            )
        self._server.server_bind()
        self._server.server_activate()
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        if self._server is not None:
            self._server.shutdown()
            self._server.socket.close()
            self._server = None


class WaitingSite(ExitStack):
    """One HAProxy with the backend `web`. Leaving the block stops all processes."""

    def __init__(self, directory, kind):
        super().__init__()
        self.files = HAProxySite(directory)
        self.kind = kind
        self.address = HOST, self.files.port
        self.applications = {}
        self.pool = self.enter_context(ThreadPoolExecutor(64))
        self.log = directory / "log"
        self.script = SCRIPT.read_text()

    def start(self, *lines, wait="5m", servers=("a",), user_config=USER_CONFIG, **settings):
        """Start HAProxy and the `servers`. `lines` are the operator's lines in the backend."""
        config = replace(
            self.files.render_config, wait_for_server=wait, directory=str(self.files.directory), **settings
        )
        if self.kind == "user-managed":
            text = user_config.replace("{bind}", f"{HOST}:{self.files.port}")
            text += "".join(f"    {line}\n" for line in lines)
            self.files.renderer = ManagedBlockRenderer(text.encode(), ["web"], config)
        else:
            web = replace(config.backend.get("web", BackendSettings()), lines=lines)
            config = replace(config, backend={**config.backend, "web": web})
            template = None if self.kind == "generated" else RELEASED_TEMPLATE.read_text()
            self.files.renderer = Renderer(config, template, HostFacts(has_lua=True))
        (self.files.directory / COPY_NAME).write_text(self.script)
        self.files.sockets.state_file.write_bytes(EMPTY_STATE)
        self._write(servers)
        command = haproxy_program.command_line(self.files.config, options=["-W"])
        self.haproxy = subprocess.Popen(command, stdout=self.enter_context(self.log.open("w")), stderr=-2)
        self.callback(self._stop)
        eventually(lambda: self.row("BACKEND"), what=self.log.read_text)

    def add_application(self, name):
        application = self.applications[name] = Application()
        self.callback(application.stop)
        application.start()
        return application

    def _write(self, servers):
        for name in servers:
            if name not in self.applications:
                self.add_application(name)
        self.files.config.write_bytes(
            self.files.content({name: self.applications[name].port for name in servers})
        )

    def _stop(self):
        def has_ended():
            self.haproxy.terminate()  # a master misses signals during a reload
            return self.haproxy.poll() is not None

        eventually(has_ended)

    def reload(self, servers=()):
        """Reload HAProxy with other `servers`."""
        self._write(servers)
        self.reload_file()

    def reload_file(self):
        before = self.worker_pid()
        master = Path(f"/proc/{self.haproxy.pid}/cmdline")
        eventually(lambda: master.read_bytes() and self._catches_reload())
        self.haproxy.send_signal(signal.SIGUSR2)
        eventually(lambda: self.worker_pid() not in (before, None), what=self.log.read_text)

    def _catches_reload(self):
        fields = dict(
            line.split(":\t")
            for line in Path(f"/proc/{self.haproxy.pid}/status").read_text().splitlines()
            if ":\t" in line
        )
        bit = 1 << (signal.SIGUSR2 - 1)
        return int(fields["SigCgt"], 16) & bit and not int(fields["SigBlk"], 16) & bit

    def worker_pid(self):
        """Return the PID of the current worker, or None if no worker responds."""
        found = re.search(r"^Pid: (\d+)", self.ask("show info"), re.MULTILINE)
        return int(found[1]) if found else None

    def ask(self, command):
        with suppress(OSError):
            return send_command(self.files.sockets.admin, command, TIMEOUT)
        return ""

    def row(self, name, proxy="web"):
        """Return a row of ``show stat``, or an empty dict."""
        rows = csv.DictReader(self.ask("show stat").removeprefix("# ").splitlines())
        return next((row for row in rows if (row["pxname"], row["svname"]) == (proxy, name)), {})

    def crash(self, *, is_noticed=True):
        """Stop all applications. Unless `is_noticed`, HAProxy learns of that only from a request."""
        for name in self.applications:
            eventually(lambda name=name: self.row(name)["check_status"] == "L4OK")
        for application in self.applications.values():
            application.stop()
        for name in self.applications if is_noticed else ():
            self.ask(f"set server web/{name} health down")

    def expect_waiting(self, count):
        """Wait for `count` connections in the listener. A failed attempt or a reload adds a second one."""
        eventually(lambda: self.row("FRONTEND", WAIT_NAME).get("scur") == str(count), what=self.log.read_text)

    def connect(self):
        return self.enter_context(socket.create_connection(self.address, TIMEOUT, (CLIENT, 0)))

    def send(self, method="GET", path="/", body=None, headers=()):
        """Send a request, and return the future of its `Reply`."""

        def exchange():
            connection = HTTPConnection(*self.address, TIMEOUT, (CLIENT, 0))
            try:
                connection.request(method, path, body, dict(headers))
                response = connection.getresponse()
                found = sorted((name.lower(), value) for name, value in response.getheaders())
                return Reply(response.status, found, response.read())
            finally:
                connection.close()

        return self.pool.submit(exchange)

    def after_waiting(self, send):
        """Crash the application, call `send`, start the application, and return the result of `send`."""
        self.crash()
        pending = send()
        self.expect_waiting(1)
        self.applications["a"].start()
        return pending.result()
