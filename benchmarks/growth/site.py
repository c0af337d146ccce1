"""Runs the real gossip-lb and HAProxy in front of a given number of servers.

Each host announces up to 50 ports and one of two named releases. Two further HAProxy processes play the
applications of all hosts. The *fragile* application serves two hosts in five, so killing it takes 40% of the
servers down.

A site must run in its own network and PID namespaces, because it never stops its processes.
"""

import csv
import http.client
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import ceil
from pathlib import Path

from benchmarks.growth.hosts import Hosts, name_of
from gossip.wire.address import Address
from lb.haproxy.api.blocking_socket import send_command
from tests.support.fake_agents import PORT
from tests.support.waiting import eventually

BALANCER = Address("127.9.0.1", PORT)
PROXY_PORT, DASHBOARD_PORT = 8080, 8000
STABLE_PORTS, FRAGILE_PORTS = 10_000, 11_000
"""The first port of each application."""
RESPONSE_BODY = b"served"

MAX_PORTS_PER_HOST = 50
SERVERS_PER_BACKEND = 500
MAX_SERVERS = 30_000
SPARE_HOSTS = 3
"""The number of hosts that are members, but have no server until `Site.add_server` is called."""
MIN_CHECK_INTERVAL, MAX_CHECKS_PER_SECOND = 0.5, 1000
"""A large site checks each server less often than by default. Otherwise the checks would fill a core."""
TIMEOUT = 120.0
POLL_INTERVAL = 0.2


class Site:
    """A load balancer with `size` servers, and with extra `routes` to its first backend."""

    def __init__(self, folder: Path, size: int, routes: Sequence[str] = ()) -> None:
        self._folder = folder
        self._config = folder / "lb" / "haproxy.cfg"
        self._size = size
        self._ports_per_host = min(MAX_PORTS_PER_HOST, size // 10)
        self._host_count = ceil(size / self._ports_per_host)
        start_application(folder, STABLE_PORTS)
        self._fragile_application = start_application(folder, FRAGILE_PORTS)
        self._hosts = Hosts(self._host_count + SPARE_HOSTS, BALANCER)
        threading.Thread(target=self._hosts.run, daemon=True).start()
        self.pid = self._start_balancer(routes).pid
        """The process ID of gossip-lb."""
        self._wait_for(lambda: b'"empty"' in self._get("/v1/lb"), "gossip-lb to start")

    def announce_all(self) -> None:
        """Announce all hosts at once, and wait until their servers are UP and in haproxy.cfg."""
        for number in range(self._host_count):
            first = FRAGILE_PORTS if _is_fragile(number) else STABLE_PORTS
            ports = " ".join(map(str, range(first, first + self._server_count(number))))
            backend = number * self._ports_per_host // SERVERS_PER_BACKEND
            self._hosts.set_tags(number, {f"svc.b{backend}": ports, f"rel.b{backend}": f"v{number % 2}"})
        for spare in range(SPARE_HOSTS):
            self._hosts.set_tags(self._host_count + spare, {})
        self._wait_for(lambda: self._count_active() == self._size, "all servers to be UP")
        self._wait_for(lambda: self._count_in_file("host-") == self._size, "all servers to be in haproxy.cfg")

    def add_server(self, spare: int) -> None:
        """Announce one server on the spare host number `spare`, and wait until it is in haproxy.cfg."""
        number = self._host_count + spare
        self._hosts.set_tags(number, {"svc.b0": str(STABLE_PORTS)})
        self._wait_for(lambda: self._count_in_file(name_of(number)) == 1, "the server to be in haproxy.cfg")

    def kill_fragile_application(self) -> None:
        """Close the ports of 40% of the servers, and wait until they are DOWN. Their agents stay alive."""
        fragile = sum(self._server_count(number) for number in range(self._host_count) if _is_fragile(number))
        survivors = self._count_active() - fragile
        self._fragile_application.kill()
        self._wait_for(lambda: self._count_active() <= survivors, "the servers to be DOWN")

    def read_status(self) -> None:
        """Read the dashboard's data, the metrics and ``gossip-lb status``, once each."""
        self._get("/v1/lb")
        self._get("/metrics")
        command = [*_GOSSIP_LB, "status", "--config-path", str(self._config)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        if name_of(1) not in done.stdout:  # the exit code is not 0 while servers are DOWN
            raise RuntimeError(f"gossip-lb status failed: {done.stderr}")

    def worker_pid(self) -> int:
        """Return the process ID of HAProxy's current worker."""
        return int(re.findall(r"^Pid: (\d+)", self._ask("show info"), re.MULTILINE)[0])

    def _server_count(self, host: int) -> int:
        return min(self._ports_per_host, self._size - host * self._ports_per_host)

    def _start_balancer(self, routes: Sequence[str]) -> subprocess.Popen[bytes]:
        backends = [f"b{number}" for number in range(ceil(self._size / SERVERS_PER_BACKEND))]
        table = dict.fromkeys(routes, backends[0]) or {f"{name}.test": name for name in backends}
        lines = ["[lb.routes]", *(f'"{host}" = "{backend}"' for host, backend in table.items())]
        if (interval := self._size / MAX_CHECKS_PER_SECOND) > MIN_CHECK_INTERVAL:
            timing = f"inter {interval * 1000:.0f}ms downinter {interval * 1000:.0f}ms rise 1"
            lines += ["[lb.haproxy]", f'defaults_lines = ["default-server {timing}"]']
        settings = self._folder / "lb.toml"
        settings.write_text("\n".join(lines))
        self._config.parent.mkdir()
        arguments = (*balancer_arguments(self._config), "--lb-config", settings)
        return start(self._folder, "gossip-lb", *_GOSSIP_LB, *arguments)

    def _wait_for(self, condition: Callable[[], bool], what: str) -> None:
        def is_met() -> bool:
            with suppress(OSError):  # a socket or a file does not exist yet
                return condition()
            return False

        log = self._folder / "gossip-lb.log"
        eventually(is_met, TIMEOUT, lambda: f"{what}\n{log.read_text()[-2000:]}", interval=POLL_INTERVAL)

    def _ask(self, command: str) -> str:
        return send_command(self._config.with_name("admin.sock"), command, TIMEOUT)

    def _count_active(self) -> int:
        """Count the servers that receive requests. HAProxy lists only the backends, which is cheap."""
        return sum(int(row["act"]) for row in csv.DictReader(self._ask("show stat -1 2 -1").splitlines()))

    def _count_in_file(self, prefix: str) -> int:
        return self._config.read_bytes().count(f" server {prefix}".encode())

    def _get(self, path: str) -> bytes:
        connection = http.client.HTTPConnection(BALANCER.host, DASHBOARD_PORT, timeout=TIMEOUT)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                raise ConnectionError(f"GET {path} returned {response.status}")
            return response.read()
        finally:
            connection.close()


_GOSSIP_LB = (sys.executable, "-m", "lb")


def start(folder: Path, name: str, *command: object) -> subprocess.Popen[bytes]:
    """Start `command`, with its log in `folder`."""
    with (folder / f"{name}.log").open("wb") as log:
        return subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_application(folder: Path, first_port: int) -> subprocess.Popen[bytes]:
    """Start a web server that responds on all addresses, at `first_port` and the following ports."""
    config = folder / f"application-{first_port}.cfg"
    config.write_text(
        "global\n nbthread 1\n maxconn 2000\n"
        "defaults\n mode http\n timeout client 30s\n timeout server 30s\n timeout connect 1s\n"
        f"frontend application\n bind :{first_port}-{first_port + MAX_PORTS_PER_HOST}\n"
        f" http-request return status 200 content-type text/plain string {RESPONSE_BODY.decode()}\n"
    )
    return start(folder, config.stem, "haproxy", "-db", "-f", config)


def balancer_arguments(config: Path) -> list[object]:
    """Return the arguments with which gossip-lb runs HAProxy from the file `config`."""
    host = BALANCER.host
    return [
        "run", "--node", "lb", "--bind", host, "--rpc-addr", f"{host}:7373", "--config-path", config,
        "--http", f"{host}:{DASHBOARD_PORT}", "--listen", f"{host}:{PROXY_PORT}", "--start-haproxy",
        "--admin-socket", config.with_name("admin.sock"), "--master-socket", config.with_name("master.sock"),
    ]  # fmt: skip


def _is_fragile(host: int) -> bool:
    return host % 5 in (1, 3)
