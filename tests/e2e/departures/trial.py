"""Runs one cell of the grid: one of two hosts departs and returns, while its clients keep sending."""

import os
import re
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.cookies import SimpleCookie
from urllib.request import Request

from tests.e2e.departures.grid import Cell, Cookie, Departure, haproxy_folder
from tests.support.agents import OURS
from tests.support.http_client import urlopen
from tests.support.load import HTTP_PORT, MAX_STALL, REQUEST_TIMEOUT, Exchange, Http, Load, Traffic
from tests.support.paths import APPLICATIONS
from tests.support.site import APPLICATION_PORT, TIMEOUT, Balancer, Flags, Host, Site
from tests.support.waiting import Retry, accepts_connections, eventually

APPLICATION = str(APPLICATIONS / "abrupt_server.py")
LEAVE_TIMEOUT = "15s"
"""The manual's value for a site with slow requests."""
SLOW_POST = "/2"
USER_MANAGED = """\
global
    stats socket {folder}/a level admin
defaults
    mode http
    timeout connect 5s
    timeout client 50s
    timeout server 50s
frontend www
    bind {address}:8080
    default_backend web
backend web
    cookie SERVERID insert indirect nocache
"""


class Trial:
    """The site of one cell. `host` departs, and the other host stays healthy."""

    def __init__(
        self, site: Site, cell: Cell, balancer_flags: Flags | None = None, lines: Sequence[str] = ()
    ) -> None:
        """Start the site. `lines` are added to the backend of a generated haproxy.cfg."""
        self.site, self.cell = site, cell
        self._crashes: list[tuple[float, float]] = []  # from the signal until the port was closed
        for _ in range(cell.balancers):
            self._start_balancer(site.new_balancer(balancer_flags), lines)
        self.host, other = (site.new_host(flags={"leave-timeout": LEAVE_TIMEOUT}) for _ in range(2))
        other.serve(*_application(other))
        other.start_daemon()
        self.start_host()

    def _start_balancer(self, balancer: Balancer, lines: Sequence[str]) -> None:
        balancer.env["PATH"] = f"{haproxy_folder(self.cell.haproxy)}:{os.environ['PATH']}"
        self._may_keep_server = "http-reuse never" in lines  # while a client has a private connection to it
        settings = '[lb]\nwait_for_server = "30s"\n' if self.cell.waits else ""
        if self.cell.cookie is Cookie.OWN:
            balancer.flags["backend"] = "web"
            balancer.start(settings, USER_MANAGED)
            return
        settings += f"[lb.backend.web]\nlines = {list(lines)}\n"
        if self.cell.cookie is not Cookie.NONE:
            settings += f'{self.cell.cookie} = "server"\n'
        balancer.start(settings, None)

    def start_host(self) -> None:
        """Start the application and the agent of `host`, and wait until the server is in rotation."""
        if self.cell.departure in (Departure.STOP, Departure.CRASH):
            self.host.serve_with_agent(*_application(self.host))
        else:
            self.host.serve(*_application(self.host))
            self.host.start_daemon()
        self.site.wait_until_idle()

    def load(self, max_stall: float = MAX_STALL) -> Load:
        """Return GETs and slow POSTs. Most of them have the cookie of `host`, and the others have none."""
        cookies = {}
        if self.cell.cookie is not Cookie.NONE:
            cookies = self._cookies_of_host()
        traffic = [
            Traffic("GET", 25, Http("GET", cookies=cookies)),
            Traffic("POST", 15, Http("POST", SLOW_POST, cookies=cookies)),
            Traffic("GET", 5, Http("GET", cookies={})),
            Traffic("POST", 5, Http("POST", SLOW_POST, cookies={})),
        ]
        return self.site.load(traffic, timeout=REQUEST_TIMEOUT, max_stall=max_stall)

    def _cookies_of_host(self) -> dict[str, str]:
        """Request pages until `host` serves a page, and return that page's cookie."""
        url = f"http://{self.site.balancers[0].address}:{HTTP_PORT}/"
        for attempt in Retry():
            with attempt, urlopen(Request(url, headers={"Accept": "text/html"}), timeout=TIMEOUT) as page:
                assert page.headers["X-Server"] == self.host.name
                (cookie,) = SimpleCookie(page.headers["Set-Cookie"]).values()
                assert cookie.value  # in HAProxy 2.6, a new server may get its cookie only with a reload
        return {cookie.key: cookie.value}

    def wait_until_host_serves(self, load: Load, kind: str = "GET") -> None:
        """Wait until each load balancer has returned another response of `host`."""
        first = len(load.exchanges)

        def balancers() -> set[str]:
            later = (each for each in load.exchanges[first:] if each.kind == kind)
            return {each.balancer for each in later if each.server == self.host.name}

        eventually(lambda: len(balancers()) == self.cell.balancers, what=self.site.balancers[0].status)

    def depart(self) -> None:
        """End the application of `host` in the cell's way, and wait until the load balancers have reacted."""
        host = self.host
        match self.cell.departure:
            case Departure.STOP:
                host.stop_daemon()
                self.wait_for_state(None)
            case Departure.DRAIN:
                drain = host.gossip("drain")
                assert drain.returncode == 0, drain
                self._kill_application()
            case Departure.DEPLOY:
                script = "touch stopping; until [ -e started ]; do sleep 0.1; done"
                command = ["timeout", str(TIMEOUT), "sh", "-c", script]
                self._deploy = host.spawn([*OURS, "deploy", "--", *command], "v2.log")
                eventually((host.folder / "stopping").exists, what=lambda: host.deploy_log("v2"))
                self._kill_application()
            case Departure.CRASH:
                self.crash_application()
                host.daemon.wait(TIMEOUT)
                self.wait_for_state(None)
            case Departure.KILL:
                host.kill_daemon()
                self.crash_application()
                self.wait_for_state("MAINT")

    def come_back(self) -> None:
        """Undo `depart`, and wait until `host` is in rotation."""
        host = self.host
        match self.cell.departure:
            case Departure.DRAIN:
                host.serve(*_application(host))
                undrain = host.gossip("undrain")
                assert undrain.returncode == 0, undrain
            case Departure.DEPLOY:
                host.serve(*_application(host))
                (host.folder / "started").touch()
                assert self._deploy.wait(TIMEOUT) == 0, host.deploy_log("v2")
            case _:
                self.start_host()
        self.site.wait_until_idle()

    def crash_application(self) -> None:
        began = time.time()
        self._kill_application()
        self._crashes.append((began, time.time()))

    def _kill_application(self) -> None:
        os.kill(int((self.host.folder / "application.pid").read_text()), signal.SIGKILL)
        eventually(lambda: not accepts_connections(self.host.address, APPLICATION_PORT), what="a closed port")

    def wait_for_state(self, state: str | None) -> None:
        """Wait until haproxy.cfg lacks the server of `host`, and HAProxy has deleted it or shows `state`."""
        state = "MAINT" if self._may_keep_server else state

        def is_removed(balancer: Balancer) -> bool:
            if f"server {self.host.name} " in balancer.config.read_text():
                return False
            return balancer.servers().get(self.host.name) in (state, None)

        eventually(lambda: all(map(is_removed, self.site.balancers)), what=self.site.balancers[0].status)

    @contextmanager
    def watching_for_reopening(self) -> Iterator[set[str]]:
        """Yield a set that collects the states with which HAProxy ends the maintenance of `host`."""
        reopened: set[str] = set()
        stopped = threading.Event()

        def watch() -> None:
            closed_at = set()
            while not stopped.wait(0.03):
                for balancer in self.site.balancers:
                    state = balancer.servers().get(self.host.name)
                    if state == "MAINT":
                        closed_at.add(balancer)
                    elif state and balancer in closed_at:
                        reopened.add(state)

        thread = threading.Thread(target=watch, daemon=True)
        thread.start()
        try:
            yield reopened
        finally:
            stopped.set()
            thread.join()

    def avoidable_failures(self, load: Load) -> list[Exchange]:
        """Return the failed requests, except the POSTs that a crashed application had received."""
        return [each for each in load.failures if not self._has_reached_dead_server(each)]

    def _has_reached_dead_server(self, exchange: Exchange) -> bool:
        if exchange.kind != "POST":
            return False
        if exchange.problem not in ("502", "closed"):  # a failed connection gives 503
            return False
        return any(exchange.sent < closed and exchange.ended > began for began, closed in self._crashes)

    def worker_crashes(self) -> list[str]:
        """Return the log lines in which HAProxy's master reports the unexpected exit of a worker."""
        logs = [path for each in self.site.balancers for path in each.folder.glob("*.log")]
        return [line for path in logs for line in re.findall(r"Current worker .* exited.*", path.read_text())]


def _application(host: Host) -> tuple[str, ...]:
    return sys.executable, "-IS", APPLICATION, host.name, host.address, str(APPLICATION_PORT)
