"""Runs a real HAProxy for the text of an lb.toml, without gossip-lb."""

import socket
import subprocess
import threading
from contextlib import ExitStack, suppress
from http.client import HTTPResponse
from socketserver import StreamRequestHandler, ThreadingTCPServer

from lb.haproxy.backend.waiting.script import with_installed_script
from lb.haproxy.files.origin import FileOnDisk
from lb.policy.plan import Backend, Plan, Server
from lb.settings.loader import load_lb_config
from lb.site.load import prepare_site
from tests.support import haproxy_program
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, accepts_connections, eventually

PAGE = b"text " * 500
WAITING_AND_STICKY = {"WAIT_FOR_SERVER": "5m", "STICKY_COOKIE": "SRV"}


class _Application(StreamRequestHandler):
    def handle(self):
        with suppress(OSError):
            request = self.rfile.readline()
            while self.rfile.readline().strip():
                pass
            if b"/hang" in request:
                self.rfile.read()
            elif b"/garbage" in request:
                self.wfile.write(b"garbage\r\n\r\n")
            elif b"/close" not in request:
                status = 503 if b"/own-error" in request else 200
                head = f"HTTP/1.1 {status} X\r\nContent-Type: text/html\r\nContent-Length: {len(PAGE)}\r\n"
                self.wfile.write(f"{head}Connection: close\r\n\r\n".encode() + PAGE)


class ConfiguredSite(ExitStack):
    """Leaving the block stops all processes."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.port, self.https_port = directory, free_port(), free_port()
        self.log = directory / "log"

    def run(self, command, port, **options):
        """Start a program, and wait until it listens on `port`."""
        process = self.enter_context(subprocess.Popen(command, **options))
        self.callback(process.terminate)
        eventually(lambda: process.poll() is not None or accepts_connections(HOST, port))
        assert process.poll() is None, self.log.read_text()

    def application(self, port=0):
        """Start a web server that fails as the path says, and return its port."""
        server = self.enter_context(ThreadingTCPServer((HOST, port), _Application))
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.callback(server.shutdown)
        return server.server_address[1]

    def https(self, *names):
        """Return the variables that serve HTTPS for `names`."""
        folder = self.directory / "certificates"
        folder.mkdir()
        (folder / "site.pem").write_bytes(issue(*names).combined)
        return {"HTTPS_CERTIFICATES": str(folder), "HTTPS_LISTEN": f"{HOST}:{self.https_port}"}

    def start(self, text, ports=None, **variables):
        """Start HAProxy. `ports` has the server of each backend, which by default is an `application`."""
        folder = self.directory
        (folder / "lb.toml").write_text(text)
        (folder / "state_file").write_text("1\n")
        flags = {"listen": (f"{HOST}:{self.port}",), "stats_bind": "", "start_haproxy": True}
        flags |= {key: str(folder / key) for key in ("config_path", "state_file")}
        flags |= {"admin_socket": str(folder / "a"), "master_socket": str(folder / "m")}
        environ = {f"GOSSIP_LB_{name}": value for name, value in variables.items()}
        config = load_lb_config(flags, folder / "lb.toml", environ)
        ports = ports or dict.fromkeys(config.backends, self.application())
        servers = {name: (Server("a", "a", name, HOST, port, 100, 1),) for name, port in ports.items()}
        plan = Plan(tuple(Backend(name, servers.get(name, ())) for name in config.backends))
        content = prepare_site(config, FileOnDisk(None, None)).renderer.render(plan)
        # HAProxy drops a log line if two threads write at the same moment.
        config.target.write_bytes(b"global\n    nbthread 1\n" + with_installed_script(content))
        output = self.enter_context(self.log.open("w"))
        self.run(haproxy_program.command_line(config.target), self.port, stdout=output, stderr=output)
        eventually(lambda: haproxy_program.has_started(folder / "a"), what=self.log.read_text)
        warnings = [line for line in self.log.read_text().splitlines() if "parsing [" in line]
        assert not warnings

    def get(self, target, *headers, host="example.com", source=HOST, port=None):
        """Send `target` as it is written, and return the response with its `body`."""
        with socket.create_connection((HOST, port or self.port), TIMEOUT, (source, 0)) as connection:
            lines = (f"GET {target} HTTP/1.1", f"Host: {host}", *headers, "", "")
            connection.sendall("\r\n".join(lines).encode())
            with HTTPResponse(connection) as response:
                response.begin()
                response.body = response.read()
                return response
