"""What operators, deploys and accidents do to a site. Each operation is recorded for the oracle.

The site has three backends: `web` (HTTP and WebSockets), `rpc` (gRPC) and `db` (plain TCP). Its haproxy.cfg
is user-managed. Operations may run in several threads at the same time.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from threading import Lock

from gossip.drain.protocol import QUERY_TIMEOUT
from lb.queries.open_queries import MARGIN
from tests.e2e.availability.clients import LINES_PORT, RPC_PORT
from tests.e2e.availability.oracle import Record, Span
from tests.support.certificates import issue
from tests.support.load import HOST_NAME, HTTP_PORT, HTTPS_PORT
from tests.support.paths import APPLICATIONS
from tests.support.site import TIMEOUT, Balancer, Host, Site
from tests.support.waiting import eventually

PORTS = ("8000", "8001")
"""A web server listens on both ports, and its agent advertises one of them."""
LAST_SERVER_TIMEOUT = QUERY_TIMEOUT - MARGIN
"""Seconds after which a load balancer releases a leaving server even if it has no replacement."""
POOLED_LIMIT = "--drain-timeout=8s"
"""A shorter drain limit. Pooled connections never close, so by default their servers would mostly wait."""
EXIT_NOT_RUNNING = 1
"""The exit code of an operator command if `gossip-lb` is not running."""

SETTINGS = '[lb]\nbackends = ["web", "rpc", "db"]\nbackend_tag = "pool"\nweight_tag = "weight"\n'
CONFIG = f"""\
global
    stats socket {{folder}}/a mode 660 level admin
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend www
    option idle-close-on-response
    bind {{address}}:{HTTP_PORT}
    bind {{address}}:{HTTPS_PORT} ssl crt {{folder}}/../site.pem alpn h2,http/1.1
    default_backend web
frontend calls
    bind {{address}}:{RPC_PORT} proto h2
    default_backend rpc
frontend lines
    mode tcp
    bind {{address}}:{LINES_PORT}
    default_backend db
backend web
    balance roundrobin
backend rpc
    balance roundrobin
    default-server proto h2
backend db
    mode tcp
    balance leastconn
"""


def _close(spans: list[Span], server: str, *, killed: bool = False, waited: bool = False) -> None:
    """End the current span of `server`, if there is one."""
    for span in spans:
        if span.server == server and span.until > time.time():
            span.until, span.killed, span.waited = time.time(), killed, waited


def _is_running(process) -> bool:
    return process is not None and process.poll() is None


class Operations:
    """Starts a site with a host for each name in `pools`, and operates on it."""

    def __init__(self, site: Site, pools: Mapping[str, str], balancers: int = 1) -> None:
        self.site = site
        self.record = Record()
        self.notes: list[tuple[float, str]] = []
        self.hosts: dict[str, Host] = {}
        self.tags: dict[str, dict[str, str]] = {}
        self._offered: set[str] = set()  # by a running agent
        self._drained: set[str] = set()  # by an operator
        self._locks: defaultdict[object, Lock] = defaultdict(Lock)
        (site.folder / "site.pem").write_bytes(issue(HOST_NAME).combined)
        self.balancer, *_ = [site.add_balancer(SETTINGS, config=CONFIG) for _ in range(balancers)]
        for name, pool in pools.items():
            self.add(name, pool)
        site.wait_until_idle()

    def note(self, text: str) -> None:
        self.notes.append((time.time(), text))

    # Hosts

    def add(self, name: str, pool: str) -> None:
        with self._locks[name]:
            if name not in self.hosts:
                self.tags[name] = {"role": "backend", "port": PORTS[0], "pool": pool, "weight": "100"}
                with self._locks["new address"]:
                    self.hosts[name] = self.site.add_host(name, self._flags(name), application=None)
                self._offer(name, True)
                self._start_web(name)
            elif not _is_running(self.hosts[name].daemon):
                self._start(name)

    def remove(self, name: str) -> None:
        with self._locks[name]:
            self._leave(name)

    def restart(self, name: str) -> None:
        """Deploy by restarting: the agent leaves, the web server stops, and both start again."""
        with self._locks[name]:
            if self._leave(name):
                self._start(name)

    def replace(self, name: str) -> None:
        """Deploy while the agent keeps running, between `gossip drain` and `gossip undrain`."""
        with self._locks[name]:
            if not _is_running(self.hosts[name].daemon):
                return
            self._offer(name, False)
            limit = [POOLED_LIMIT] if self.tags[name]["pool"] == "db" else []
            if self._noted(self.hosts[name].gossip("drain", *limit)) == 0:
                self._stop_web(name)
                self._start_web(name)
                self._noted(self.hosts[name].gossip("undrain"))
            self._offer(name, True)

    def restart_agent(self, name: str, number: signal.Signals = signal.SIGTERM) -> None:
        """Restart the agent, as an upgrade or a crash does. The web server keeps running."""
        with self._locks[name]:
            if self._stop_agent(name, number):
                self._start_agent(name)

    def stop_agent(self, name: str) -> None:
        with self._locks[name]:
            self._stop_agent(name)

    def start_agent(self, name: str) -> None:
        with self._locks[name]:
            if not _is_running(self.hosts[name].daemon):
                self._start_agent(name)

    def kill(self, name: str) -> None:
        """Simulate a short power failure of the host."""
        with self._locks[name]:
            if _is_running(self.hosts[name].daemon):
                _close(self.record.up, name, killed=True)
                self._offer(name, False)
                self.hosts[name].kill()
                self.hosts[name].server.wait(TIMEOUT)
                self._start(name)

    def tag(self, name: str, key: str, value: str) -> None:
        """Change `port`, `weight` or `pool` of a running server."""
        with self._locks[name]:
            if not _is_running(self.hosts[name].daemon):
                return
            self.tags[name][key] = value
            if key == "pool":
                _close(self.record.up, name)
                self._offer(name, False)
            self._noted(self.hosts[name].gossip("tags", f"--set={key}={value}"))
            if key == "pool":
                self.record.up.append(Span(name, value, time.time()))
                self._offer(name, True)

    def _flags(self, name: str) -> dict[str, object]:
        return {"service": None, "tag": [f"{key}={value}" for key, value in self.tags[name].items()]}

    def _start(self, name: str) -> None:
        self._start_agent(name)  # first, because a member that is advertised too early must cost no request
        self._start_web(name)

    def _start_web(self, name: str) -> None:
        host = self.hosts[name]
        host.serve(sys.executable, "-P", str(APPLICATIONS / "all_protocols.py"), name, host.address, *PORTS)
        self.record.up.append(Span(name, self.tags[name]["pool"], time.time()))

    def _stop_web(self, name: str, *, waited: bool = False) -> None:
        _close(self.record.up, name, waited=waited)
        self.hosts[name].signal_application(signal.SIGTERM)
        self.hosts[name].server.wait(TIMEOUT)

    def _start_agent(self, name: str) -> None:
        self.hosts[name].flags |= self._flags(name)
        self.hosts[name].start_daemon()
        self._offer(name, True)

    def _stop_agent(self, name: str, number: signal.Signals = signal.SIGTERM) -> bool:
        if not _is_running(self.hosts[name].daemon):
            return False
        self._offer(name, False)
        self.hosts[name].stop_daemon(number)
        return True

    def _leave(self, name: str) -> bool:
        begin = time.monotonic()
        if not self._stop_agent(name):
            return False
        self._stop_web(name, waited=time.monotonic() - begin > LAST_SERVER_TIMEOUT)
        return True

    def _offer(self, name: str, is_offered: bool) -> None:
        (self._offered.add if is_offered else self._offered.discard)(name)
        self._record_duty(name)

    def _record_duty(self, name: str) -> None:
        _close(self.record.duty, name)
        if name in self._offered - self._drained:
            self.record.duty.append(Span(name, self.tags[name]["pool"], time.time()))

    def _noted(self, done: subprocess.CompletedProcess[str]) -> int:
        output = (done.stdout + done.stderr).strip().replace("\n", " / ")
        self.note(f"  {' '.join(done.args[2:])}: exit {done.returncode} {output}")
        return done.returncode

    # Operator commands. One lock keeps a retried command from being overtaken by the command that undoes it.

    def drain(self, name: str) -> None:
        with self._locks["operator"]:
            self._drained.add(name)
            self._record_duty(name)
            self._command("drain", name)

    def undrain(self, name: str) -> None:
        with self._locks["operator"]:
            self._command("undrain", name)
            self._drained.discard(name)
            self._record_duty(name)

    def freeze(self) -> None:
        with self._locks["operator"]:
            self._command("freeze")
            self.record.frozen.append(Span("", "", time.time()))

    def unfreeze(self) -> None:
        with self._locks["operator"]:
            self._command("unfreeze")
            _close(self.record.frozen, "")

    def _command(self, *words: str) -> None:
        eventually(lambda: self._noted(self.balancer.command(*words)) != EXIT_NOT_RUNNING, interval=0.5)

    # The load balancer's processes and haproxy.cfg, changed without regard to each other

    def restart_balancer(self, number: signal.Signals = signal.SIGTERM) -> None:
        with self._locks["gossip-lb"]:
            self.record.blind.append(blind := Span("", "", time.time()))
            self.balancer.stop_daemon(number)
            self.balancer.start_daemon()
            blind.until = time.time()

    def restart_haproxy(self) -> None:
        with self._locks["haproxy"]:
            if self._is_config_valid():
                self.record.away.append(away := Span("", "", time.time()))
                restart_haproxy(self.balancer, signal.SIGTERM)
                away.until = time.time()

    def reload_haproxy(self) -> None:
        with self._locks["haproxy"]:
            if self._is_config_valid():
                self.balancer.haproxy.send_signal(signal.SIGUSR2)

    def _is_config_valid(self) -> bool:
        return self.balancer.run("haproxy", "-c", "-f", str(self.balancer.config)).returncode == 0

    def edit(self, old: str, new: str) -> None:
        """Edit haproxy.cfg as most editors do, by replacing the old file with a new file."""
        with self._locks["editor"]:
            saved = self.balancer.config.with_suffix(".swp")
            saved.write_text(self.balancer.config.read_text().replace(old, new, 1))
            saved.replace(self.balancer.config)


def restart_haproxy(balancer: Balancer, number: signal.Signals) -> None:
    """Restart HAProxy, as a package upgrade does. With SIGUSR1, requests in progress can finish."""

    def has_stopped() -> bool:
        balancer.haproxy.send_signal(number)  # a master that is re-executing itself misses a signal
        with suppress(subprocess.TimeoutExpired):
            balancer.haproxy.wait(1)
        return balancer.haproxy.poll() is not None

    eventually(has_stopped, TIMEOUT, "HAProxy's exit", interval=0.01)
    balancer.start_haproxy()
