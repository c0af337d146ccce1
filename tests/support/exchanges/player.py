"""Plays the client and the servers of each exchange, through HAProxy with the generated haproxy.cfg."""

import csv
import select
import socket
import subprocess
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from lb.haproxy.backend.waiting.script import COPY_NAME, SCRIPT
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import Backend, Plan, Server
from tests.support import haproxy_program
from tests.support.exchanges.peers import Http1, Http2
from tests.support.exchanges.table import COLUMNS, ROWS, SCRIPTS, SETUPS, Exchange, names_in, path_of
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import TIMEOUT, eventually

HALF = b"half a body"
LENGTH = ("content-length", str(2 * len(HALF)))
QUIET_TIME = 0.08
"""Seconds without a change after which the counters of a step are recorded."""


class Proxy(ExitStack):
    """An HAProxy for one setup, and the listeners of its servers. Leaving the block stops HAProxy."""

    def __init__(self, directory, setup):
        super().__init__()
        self.site, self.setup = HAProxySite(directory), setup
        self.listeners = {name: self.enter_context(socket.create_server((HOST, 0))) for name in "ab"}
        self.ports = {name: each.getsockname()[1] for name, each in self.listeners.items()}

    def start(self):
        site = self.site
        lines = (
            f"default-server port {site.port}",  # keeps the health checks away from the listeners
            "default-server error-limit 1000" + (" proto h2" if self.setup == "h2-server" else ""),
            "option http-no-delay",  # or else the kernel holds back each part of a body for 200 ms
        )
        if self.setup == "plain":
            lines += ("http-request set-timeout server 50ms if { path /timeout }",)
        wait = "5m" if self.setup == "waited" else "off"
        web = BackendSettings(balance="first", wait_for_server=wait, lines=lines)
        config = replace(site.render_config, backend={"web": web}, directory=str(site.directory))
        renderer = Renderer(replace(config, global_lines=("nbthread 1",)))
        servers = (Server(name, name, "web", HOST, port, 100, ord(name)) for name, port in self.ports.items())
        site.config.write_bytes(renderer.render(Plan((Backend("web", tuple(servers)),))))
        site.sockets.state_file.write_text("1\n")
        (site.directory / COPY_NAME).write_bytes(SCRIPT.read_bytes())
        command = haproxy_program.command_line(site.config, options=["-q"])
        self.enter_context(haproxy_program.running(command, stdout=subprocess.DEVNULL))
        eventually(lambda: haproxy_program.has_started(site.sockets.admin))

    def command(self, line):
        with socket.socket(socket.AF_UNIX) as admin, admin.makefile() as response:
            admin.connect(str(self.site.sockets.admin))
            admin.sendall(f"{line}\n".encode())
            return response.read()

    def set_state(self, servers, state):
        self.command(";".join(f"set server web/{name} state {state}" for name in servers))

    def counters(self):
        rows = csv.DictReader(self.command("show stat web -1 -1").splitlines())
        return {f"{ROWS[row['svname']]}.{each}": int(row[each] or 0) for row in rows for each in COLUMNS}

    def wait_for(self, cell, value):
        eventually(lambda: self.counters()[cell] == value, what=f"{cell}={value}", interval=0.005)

    def play(self, name, expected=None):
        """Return an exchange. With the `expected` one, each step waits for its counters instead of a time."""
        with Player(self) as player:
            player.connect()
            counted, steps = Counter(self.counters()), []
            for number, step in enumerate(SCRIPTS[name].split()):
                for word in step.split("+"):
                    player.act(word)
                steps.append(self._increases(counted, expected and expected.steps[number]))
                counted.update(steps[-1])
            result = player.result()
        self.wait_for("web.scur", 0)
        steps.append(self._increases(counted, expected and expected.steps[-1]))
        return Exchange(self.setup, name, result, tuple(steps))

    def _increases(self, counted, expected):
        found, changed_at = None, time.monotonic()
        while time.monotonic() < changed_at + (QUIET_TIME if expected is None else TIMEOUT):
            now = {cell: n - counted[cell] for cell, n in self.counters().items() if n != counted[cell]}
            if now != found:
                found, changed_at = now, time.monotonic()
            if found == expected:
                break
            time.sleep(0.01)
        return found


class Player(ExitStack):
    """The actions of one exchange. Leaving the block closes its connections."""

    def __init__(self, proxy):
        super().__init__()
        self._proxy, self._usable = proxy, "ab"
        self._client = self._attempt = None
        self._method, self._has_left = "", False

    def connect(self):
        proxy = self._proxy
        for listener in proxy.listeners.values():
            while select.select([listener], [], [], 0)[0]:
                listener.accept()[0].close()
        proxy.command(f"set server web/a addr {HOST} port {proxy.ports['a']}")
        proxy.set_state("ab", "maint" if proxy.setup == "waited" else "ready")
        connection = self.enter_context(socket.create_connection((HOST, proxy.site.port)))
        if proxy.setup == "reused":
            earlier = Http1(connection, is_client=True)
            earlier.request("GET", "/", [], ends=True)
            self._server.respond(204, [("connection", "close")], ends=True)
            self.close()
            earlier.read_until(lambda: earlier.is_complete)
            proxy.wait_for("web.scur", 0)
        self._client = (Http2 if proxy.setup == "h2-client" else Http1)(connection, is_client=True)

    def act(self, word):
        action, *statuses = (f"respond:{word}" if word.isdigit() else word).split(":")
        getattr(self, action)(*map(int, statuses))
        self._proxy.counters()  # gives HAProxy's only thread its turn

    def result(self):
        self.wait()
        client = self._client
        if client.is_complete or client.status == 101:
            return str(client.status)
        if client.status >= 200:
            return "left" if self._has_left else "truncated"
        return "abandoned" if self._has_left else "closed"

    # --- the site

    def alone(self):
        self._usable = "a"
        self._proxy.set_state("b", "maint")

    def refuse(self):
        self._proxy.command(f"set server web/a addr {HOST} port {free_port()}")

    # --- the client

    def _request(self, method, *headers, path="/"):
        self._method, attempts = method, self._proxy.counters()["a.stot"]
        self._client.request(method, path, headers, ends=LENGTH not in headers)
        if self._proxy.setup == "waited":
            self._proxy.wait_for("wait.scur", 1)
            self._proxy.set_state(self._usable, "ready")
        eventually(lambda: self._proxy.counters()["a.stot"] > attempts, interval=0.005)

    def get(self):
        self._request("GET")

    def get_with_timeout(self):
        self._request("GET", path="/timeout")

    def head(self):
        self._request("HEAD")

    def post(self):
        self._request("POST", ("content-length", "0"))

    def upgrade(self):
        self._request("GET", ("connection", "upgrade"), ("upgrade", "x"))

    def upload(self, *headers):
        self._request("POST", LENGTH, *headers)
        self._client.send_body(HALF, ends=False)
        self._server.read_until(lambda: self._server.received)

    def expect(self):
        self.upload(("expect", "100-continue"))

    def rest(self):
        self._client.send_body(HALF, ends=True)
        if self._attempt is not None:
            self._attempt.read_until(lambda: self._attempt.is_complete)

    def keep_uploading(self):
        self._trickle(self._client)

    def wait(self):
        self._client.read_until(lambda: self._client.is_complete)

    def leave(self):
        self._has_left = True
        self._client.close()

    # --- the server that has the request

    @property
    def _server(self):
        if self._attempt is None:
            [listener], _, _ = select.select(self._proxy.listeners.values(), [], [], TIMEOUT)
            protocol = Http2 if self._proxy.setup == "h2-server" else Http1
            self._attempt = protocol(self.enter_context(listener.accept()[0]), is_client=False)
            self._attempt.read_until(lambda: self._attempt.has_request)
        return self._attempt

    def respond(self, status):
        if status < 200:
            headers = [("connection", "upgrade"), ("upgrade", "x")] if status == 101 else []
            self._server.respond(status, headers, ends=False)
            self._client.read_until(lambda: self._client.status == status)
        elif status in (204, 304) or self._method == "HEAD":
            self._server.respond(status, [LENGTH] if status == 200 else [], ends=True)
        else:
            self.half(status)
            self.finish()

    def half(self, status, header=LENGTH):
        self._server.respond(status, [header], ends=False)
        self._server.send_body(HALF, ends=False)
        self._client.read_until(lambda: self._client.received)

    def events(self):
        self.half(200, ("content-type", "text/event-stream"))

    def finish(self):
        self._server.send_body(HALF, ends=True)
        self.wait()

    def keep_sending(self):
        self._trickle(self._server)

    def _trickle(self, peer):
        """Send a little more of a body. HAProxy may notice a closed connection only when it writes."""
        for _ in range(5):
            peer.send_body(b".", ends=False)
            self._proxy.counters()  # gives HAProxy's only thread its turn

    def half_header(self):
        self._server.write(b"HTTP/1.")

    def garbage(self):
        self._server.write(b"garbage\r\n\r\n")

    def close(self):
        self._server.close()
        self._attempt = None

    def close_all(self):
        self._for_each_attempt(self.close)

    def serve_if_retried(self):
        self._for_each_attempt(lambda: self._server.has_request and self.respond(200))

    def _for_each_attempt(self, action):
        def has_ended():
            if select.select(self._proxy.listeners.values(), [], [], 0)[0]:
                action()
            return not self._proxy.counters()["web.scur"]

        eventually(has_ended, interval=0.01)

    def cancel(self):
        self._server.cancel()

    def reset(self):
        self._server.reset()
        self._attempt = None


def record():
    with path_of(haproxy_program.version()).open("w", buffering=1) as file:
        for setup in SETUPS:
            with TemporaryDirectory() as directory, Proxy(Path(directory), setup) as proxy:
                proxy.start()
                for name in names_in(setup):
                    print(proxy.play(name), file=file)


if __name__ == "__main__":
    record()
