"""One contender's site: a load balancer and its hosts. It exists only in the namespaces of one process.

Each host serves two backends. `web` has few threads. `live` has a sticky cookie, and holds long connections.
In the fault `vanish`, the server of `live` also serves the TCP service `tcp`.
"""

import csv
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec import Struct

from benchmarks.comparison.network import Bridge
from benchmarks.matrix import fork_server
from benchmarks.matrix.app import HEALTH_PATH
from benchmarks.matrix.cells import Cell, Fault
from benchmarks.matrix.clients import LIVE, TCP_PORT
from benchmarks.matrix.results import Contender
from benchmarks.matrix.schedule import THREADS

HTTP_PORT = 80
PORTS = {"web": 8000, "live": 8001}
ADMIN_SOCKET = "/run/haproxy/admin.sock"
START_TIMEOUT = 120.0
SMALL_BACKLOG = 5
"""The listen queue of the servers that get bursts, as in Python's http.server. A burst overflows it."""
PLAIN_CONFIG = f"""\
global
    stats socket {ADMIN_SOCKET} mode 660 level admin

# Debian's defaults, without the log and the error pages
defaults
    mode http
    timeout connect 5000
    timeout client 50000
    timeout server 50000

frontend http
    bind :{HTTP_PORT}
    use_backend live if {{ path_beg {LIVE} }}
    default_backend web
"""
SETTINGS = f"""\
[lb]
routes = {{ "shop{LIVE}" = "live", "*" = "web" }}
backend.live.sticky_cookie = "SRV"
"""


class SiteConfig(Struct, frozen=True):
    """Everything that a site's process needs to know."""

    cell: Cell
    run: int
    contender: Contender
    settings: list[str]  # further lines for the table [lb]
    fork_server: str  # the path of its socket
    folder: str  # for the configuration and the logs

    @property
    def services(self) -> dict[str, int]:
        """The port of each backend's servers."""
        return PORTS | {"tcp": PORTS["live"]} if self.cell.fault is Fault.VANISH else PORTS


class Host:
    """A network namespace with two gunicorn servers and, unless HAProxy is plain, an agent."""

    def __init__(self, config: SiteConfig, number: int, network: Bridge) -> None:
        self._config, self._seed = config, network.balancer
        self._name = f"host-{number}"
        self.address = f"{network.block}.1.{number}"
        self.folder = Path(config.folder, self._name)
        self.applications: list[int] = []  # process groups
        self.agents: list[int] = []
        self.folder.mkdir()
        network.add(self.address)

    def start_applications(self) -> None:
        """Start both gunicorn servers. They do not restart a worker that a fault has stopped."""
        pages = ["--threads", str(THREADS)]
        if self._config.cell.fault is Fault.BURST:
            pages += ["--backlog", str(SMALL_BACKLOG), "--worker-connections", str(2 * THREADS)]
        live = ["--worker-class", "asgi", "--asgi-lifespan", "off"]
        self.applications = [self._serve("web", "pages", pages), self._serve("live", "live", live)]

    def start_agent(self) -> None:
        """Start the agent, if the contender has agents."""
        if self._config.contender is Contender.PLAIN:
            return
        command = ["gossip", "agent", "--node", self._name, "--bind", self.address]
        command += ["--retry-join", self._seed, "--retry-interval", "1s"]
        command += [f"--service={backend}={port}" for backend, port in self._config.services.items()]
        self.agents = [self._start(command, "agent.log")]

    def is_listening(self) -> bool:
        """Return whether both servers accept connections."""
        return all(_is_open(self.address, port) for port in PORTS.values())

    def _serve(self, backend: str, application: str, options: list[str]) -> int:
        command = ["gunicorn", "--bind", f"{self.address}:{PORTS[backend]}", "--timeout", "0", *options]
        command += [
            "--no-control-socket",
            "--chdir",
            str(self.folder),
            f"benchmarks.matrix.app:{application}",
        ]
        return self._start(command, f"{backend}.log")

    def _start(self, command: list[str], log: str) -> int:
        network = f"/run/netns/{self.address}"
        return fork_server.start(self._config.fork_server, command, network, self.folder, log)


class Site:
    """A running site. The load balancer and the clients are in the caller's network namespace."""

    def __init__(self, config: SiteConfig) -> None:
        self._config, self._folder = config, Path(config.folder)
        self.network = Bridge()
        Path(ADMIN_SOCKET).parent.mkdir()
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        # This unused port keeps the load balancer's link up while all hosts are cut off.
        self.network.add(f"{self.network.block}.2.1")
        self.hosts = [Host(config, number + 1, self.network) for number in range(config.cell.hosts)]

    def start(self) -> None:
        """Start all programs, and wait until HAProxy has all servers in rotation."""
        for host in self.hosts:
            host.start_applications()
        _wait_for(lambda: all(host.is_listening() for host in self.hosts), "gunicorn to listen")
        if self._config.contender is Contender.PLAIN:
            self._start_plain_haproxy()
        else:
            self._start_gossip_lb()
        _wait_for(lambda: _is_open("127.0.0.1", HTTP_PORT), "HAProxy to listen")
        for host in self.hosts:
            host.start_agent()
        _wait_for(self._is_complete, "all servers to be up")

    def _start_plain_haproxy(self) -> None:
        lines = [PLAIN_CONFIG]
        for backend, port in self._config.services.items():
            if backend == "tcp":
                lines += ["listen tcp", "    mode tcp", f"    bind :{TCP_PORT}"]
            else:
                lines.append(f"backend {backend}")
            lines.append("    balance roundrobin")
            if self._config.cell.has_http_check:
                lines.append(f"    option httpchk GET {HEALTH_PATH}")
            if backend == "live":
                lines.append("    cookie SRV insert indirect nocache")
            for host in self.hosts:
                name = host.folder.name
                cookie = f" cookie {name}" if backend == "live" else ""
                lines.append(f"    server {name} {host.address}:{port} check{cookie}")
        (self._folder / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        with (self._folder / "lb.log").open("wb") as log:
            command = ["haproxy", "-db", "-f", "haproxy.cfg"]
            subprocess.Popen(command, cwd=self._folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _start_gossip_lb(self) -> None:
        lines = [SETTINGS, *self._config.settings]
        overridden = {line.partition("=")[0].strip() for line in self._config.settings}
        lines += [
            f"{key} = {value}" for key, value in _settings_of(self._config.cell) if key not in overridden
        ]
        (self._folder / "lb.toml").write_text("\n".join(lines) + "\n")
        command = ["lb", "run", "--lb-config", "lb.toml", "--config-path", str(self._folder / "haproxy.cfg")]
        command += ["--start-haproxy", "--node", "lb", "--bind", self.network.balancer]
        fork_server.start(self._config.fork_server, command, "/proc/self/ns/net", self._folder, "lb.log")

    def _is_complete(self) -> bool:
        rows = csv.DictReader(ask_haproxy("show stat -1 4 -1").splitlines())
        up = sum(row["status"] == "UP" for row in rows if row["svname"].startswith("host-"))
        configured = (self._folder / "haproxy.cfg").read_text().count(" server host-")
        return up == configured == len(self.hosts) * len(self._config.services)


def _settings_of(cell: Cell) -> Iterator[tuple[str, str]]:
    """Yield the keys of the table [lb] that `cell` needs, with their values in TOML."""
    if cell.has_http_check:
        yield "health_check", f'"{HEALTH_PATH}"'
    if cell.waits:
        yield "wait_for_server", '"30s"'
    if cell.fault is Fault.SLOW:
        yield "backend.web.eject", "true"
    if cell.fault is Fault.VANISH:
        yield "backend.tcp.tcp_listen", f'[":{TCP_PORT}"]'


def ask_haproxy(command: str) -> str:
    """Return the response of HAProxy's Runtime API, or "" if HAProxy does not respond."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(START_TIMEOUT)
            connection.connect(ADMIN_SOCKET)
            connection.sendall(f"{command}\n".encode())
            return connection.makefile().read()
    except OSError:
        return ""


def send_signal(groups: list[int], number: signal.Signals) -> None:
    """Send a signal to these process groups."""
    for group in groups:
        os.killpg(group, number)


def _is_open(address: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


def _wait_for(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + START_TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {START_TIMEOUT:.0f} s for {what}")
        time.sleep(0.1)
