"""The tests' site: load balancers and application hosts as real processes on loopback addresses.

    def test_deploy(site):                  # the fixture stops everything afterwards
        site.add_balancer()
        host, _ = site.add_hosts(2)         # Django under gunicorn, as the service `web`
        site.wait_until_idle()
        with site.load() as load:
            assert host.deploy("v2").wait(TIMEOUT) == 0
        assert not load.failures

Each member has its own address, directory and environment, so its commands need no flags to find it.
"""

from __future__ import annotations

import csv
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Self

from gossip.errors import GossipError
from gossip.ipc.client import Client
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord, identify
from tests.support import forked, haproxy_program
from tests.support.agents import OURS
from tests.support.http_client import request, urlopen
from tests.support.isolation import free_block
from tests.support.load import HTTP_PORT, Load, Traffic, browsers
from tests.support.paths import APPLICATIONS
from tests.support.waiting import accepts_connections, eventually

BALANCER = (sys.executable, "-m", "lb")
TIMEOUT = 60.0
APPLICATION_PORT = 8000
RELEASE_SCRIPT = str(APPLICATIONS / "django_site/release.sh")
DJANGO, STATIC = "django", "static"
"""The applications: that of `django_site`, and Python's file server, which starts at almost no cost."""
FIRST_HOST = 11
"""The last octet of the first host's address. The load balancers have the addresses below it."""

Flags = Mapping[str, object]
"""Flags by name, without dashes. True is a switch, a list repeats the flag, and None omits a default flag."""


class Member:
    """A machine that runs an agent or `gossip-lb`. A change of `program` or `flags` applies at a start."""

    def __init__(self, name: str, address: str, folder: Path, program: Sequence[str], flags: Flags) -> None:
        self.name, self.address, self.folder, self.program = name, address, folder, program
        self.rpc = f"{address}:7373"
        self.flags = {"node": name, "bind": address, "rpc-addr": self.rpc, "retry-interval": "1s", **flags}
        self.env = {**os.environ, "XDG_RUNTIME_DIR": str(folder), "GOSSIP_RPC_ADDR": self.rpc}
        self.daemon: forked.Process | None = None
        self._processes: list[forked.Process] = []
        folder.mkdir()

    def spawn(self, command: Sequence[str], output: str, errors: str = "") -> forked.Process:
        """Start a program in its own session. `output` and `errors` are files in the member's directory."""
        paths = self.folder / output, self.folder / (errors or output)
        if forked.is_ours(command):
            process = forked.Forked(command, *paths, env=self.env, prepare=partial(_enter, self.folder))
        else:
            with paths[0].open("ab") as stdout, paths[1].open("ab") as stderr:
                streams = {"stdin": subprocess.DEVNULL, "stdout": stdout, "stderr": stderr}
                process = subprocess.Popen(
                    command, cwd=self.folder, env=self.env, start_new_session=True, **streams
                )
        self._processes.append(process)
        return process

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command on this machine until it exits."""
        if forked.is_ours(command):
            return forked.ask(command, 2 * TIMEOUT, env=self.env, prepare=partial(_enter, self.folder))
        options = {"cwd": self.folder, "env": self.env, "timeout": 2 * TIMEOUT}
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)

    def gossip(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.run(*OURS, *words)

    def start_daemon(self, log: str = "daemon.log") -> None:
        """Start the agent or `gossip-lb`, and wait until it responds."""
        assert self.try_start_daemon(log), self.log()

    def try_start_daemon(self, log: str = "daemon.log") -> bool:
        """Start the agent or `gossip-lb`. Return True once it responds, or False once it has exited."""
        self.daemon = self.spawn([*self._daemon_command(), *_words(self.flags)], log)
        eventually(lambda: self.members() or self.daemon.poll() is not None, TIMEOUT, self.log)
        return self.daemon.poll() is None

    def stop_daemon(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal to the agent or `gossip-lb`, and wait until it has exited."""
        if self.daemon is not None:
            self.daemon.send_signal(number)
            self.daemon.wait(TIMEOUT)

    def kill_daemon(self) -> None:
        self.stop_daemon(signal.SIGKILL)

    def restart_daemon(self, number: signal.Signals = signal.SIGKILL) -> None:
        self.stop_daemon(number)
        self.start_daemon()

    def log(self) -> str:
        """Return the log of the agent or of `gossip-lb`."""
        return (self.folder / "daemon.log").read_text(errors="replace")

    def members(self) -> dict[str, Mapping[str, str]]:
        """Return the tags of each member that is alive in this member's view, or {} without a response."""
        with suppress(GossipError), Client(self.rpc) as client:
            return {member.name: member.tags for member in client.members() if member.status == "alive"}
        return {}

    def stop(self) -> None:
        """Kill everything that runs on this machine."""
        for process in self._processes:
            if process.poll() is None:
                _kill_group(process.pid)
                process.kill()  # it may not have its own session yet
            process.wait(TIMEOUT)

    def _daemon_command(self) -> tuple[str, ...]:
        return (*self.program, "agent")


class Host(Member):
    """An application host."""

    server: forked.Process | None = None
    """The application, if `serve` has started it."""

    def start(self, application: str | None) -> None:
        self.env |= {"PYTHON": sys.executable, "HOST_NAME": self.name}
        self.env["ADDRESS"] = f"{self.address}:{APPLICATION_PORT}"
        if application == DJANGO:
            subprocess.run([RELEASE_SCRIPT, "first"], cwd=self.folder, env=self.env, check=True)
            # gunicorn listens long before Django has loaded. A backend's first server would be UP at once,
            # and then fail its health checks on a busy machine.
            eventually(self._responds, TIMEOUT, f"Django on {self.name}")
        elif application == STATIC:
            (self.folder / "index.html").write_text(self.name)
            (self.folder / "healthz").write_text("ok")
            self.serve(sys.executable, "-m", "http.server", "-b", self.address, str(APPLICATION_PORT))
        self.start_daemon()

    def serve(self, *command: str) -> None:
        """Start any program as the application, and wait until it listens."""
        self.server = self.spawn(command, "application.log")
        what = f"the application's port on {self.name}"
        eventually(lambda: accepts_connections(self.address, APPLICATION_PORT), TIMEOUT, what)

    def serve_with_agent(self, *command: str) -> None:
        """Start a program under `gossip run`, which becomes `daemon`, and wait until the agent responds."""
        for flag, value in self.flags.items():
            name = "SERVICES" if flag == "service" else flag.upper().replace("-", "_")
            self.env[f"GOSSIP_{name}"] = ",".join(value) if isinstance(value, list) else str(value)
        command = ("setpriv", "--pdeathsig=KILL", *command)  # `stop` does not reach its process group
        # `env` prevents a fork. `gossip run` derives the agent's command from its own command line.
        self.daemon = self.spawn(["env", *self.program, "run", "--", *command], "daemon.log")
        eventually(self.members, TIMEOUT, self.log)

    def _responds(self) -> bool:
        """Return whether the application sends an HTTP response, with any status."""
        headers = {"Host": self.env.get("HTTPS_HOST", self.address)}
        with suppress(OSError):
            return bool(request((self.address, APPLICATION_PORT), "/healthz", headers, method="HEAD").status)
        return False

    def signal_application(self, number: signal.Signals) -> None:
        if self.server is not None:
            self.server.send_signal(number)
        with suppress(FileNotFoundError, ProcessLookupError):
            os.killpg(int((self.folder / "pid").read_text()), number)

    def kill(self) -> None:
        """Kill the application and the agent, as a power failure does."""
        self.signal_application(signal.SIGKILL)
        self.kill_daemon()

    def deploy(self, release: str, *options: str, client: Sequence[str] = OURS) -> forked.Process:
        """Start `gossip deploy` of a Django release. Its output goes to RELEASE.out and RELEASE.log."""
        command = [*client, "deploy", *options, "--", RELEASE_SCRIPT, release]
        return self.spawn(command, f"{release}.out", f"{release}.log")

    def deploy_log(self, release: str) -> str:
        return (self.folder / f"{release}.log").read_text()

    @property
    def pause(self) -> Path:
        """The command of a deploy waits while this file exists."""
        return self.folder / "pause"

    @property
    def release(self) -> str:
        """The release of the latest command that has started."""
        return (self.folder / "release").read_text().strip()

    @property
    def command_times(self) -> tuple[float, float]:
        """When the latest command began and ended. The end is the earlier time while the command runs."""
        began, ended = (float((self.folder / name).read_text() or 0) for name in ("began", "ended"))
        return began, ended

    def served_during_command(self, load: Load) -> int:
        """Count the requests that reached this host although the latest command had begun and not ended.

        A busy client sends a request later than `Exchange.sent` says. A response of the new release therefore
        counts only if it arrived before the command's end.
        """
        (began, ended), release = self.command_times, self.release.encode()
        later = (each for each in load.exchanges if each.server == self.name and each.sent > began)
        return sum(each.body != release or each.ended < ended for each in later)

    def wait_for_command(self) -> None:
        """Let the command of a deploy continue, and wait until it has ended."""
        self.pause.unlink(missing_ok=True)
        eventually(lambda: 0 < self.command_times[0] <= self.command_times[1], what="the command's end")

    def fail_requests(self, share: float) -> None:
        """Make Django respond to this share of the requests with 500. Health checks still pass."""
        (self.folder / "error-share").write_text(str(share))

    def inject(self, fault: str) -> None:
        """Give Django's pages one of the faults of `django_site`, without a restart."""
        (self.folder / "fault.log").write_text("")
        (self.folder / "fault").write_text(fault)

    def repair(self) -> None:
        (self.folder / "fault").unlink()

    def faulty_requests(self) -> list[float]:
        """Return the times at which requests have met the injected fault, including retried requests."""
        return sorted(map(float, (self.folder / "fault.log").read_text().split()))

    def stop(self) -> None:
        with suppress(FileNotFoundError):
            self.wait_for_command()  # a command that is still running would start another gunicorn
        super().stop()
        self.signal_application(signal.SIGKILL)


class Balancer(Member):
    """`gossip-lb` and its HAProxy."""

    haproxy: forked.Process | None = None
    """HAProxy's master, unless `gossip-lb` has started it."""

    @property
    def config(self) -> Path:
        return self.folder / "haproxy.cfg"

    @property
    def settings(self) -> Path:
        return self.folder / "lb.toml"

    @property
    def page(self) -> str:
        """The URL of the dashboard."""
        return f"http://{self.address}:7374"

    def start(self, settings: str, config: str | None) -> None:
        defaults = {
            "config-path": self.config,
            "lb-config": self.settings,
            "master-socket": self.folder / "m",
            "admin-socket": self.folder / "a",
            "http": f"{self.address}:7374",
        }
        self.env["GOSSIP_LB_CONFIG_PATH"] = str(self.config)
        self.settings.write_text(self.fill(settings))
        if config is not None:
            self.config.write_text(self.fill(config))
            self.start_haproxy()
        if config is None or self.flags.get("take-over"):
            defaults |= {
                "listen": f"{self.address}:{HTTP_PORT}",
                "stats-bind": "",
                "health-check": "/healthz",
            }
        self.flags = {**defaults, "start-haproxy": config is None or None, **self.flags}
        self.start_daemon()
        eventually(self._is_ready, TIMEOUT, self.log)

    def fill(self, text: str) -> str:
        """Replace ``{address}`` and ``{folder}`` in `text`."""
        return text.replace("{address}", self.address).replace("{folder}", str(self.folder))

    def start_haproxy(self) -> None:
        """Start HAProxy until it runs, as systemd does. haproxy.cfg may be briefly invalid."""
        command = haproxy_program.command_line(self.config, master_socket=self.folder / "m")

        def runs() -> bool:
            if self.haproxy is None or self.haproxy.poll() is not None:
                self.haproxy = self.spawn(command, "haproxy.log")
            return bool(self.ask_haproxy("show info"))

        eventually(runs, TIMEOUT, (self.folder / "haproxy.log").read_text)

    def kill_haproxy(self) -> None:
        """Kill HAProxy's master and workers."""
        if self.haproxy is not None and self.haproxy.poll() is None:
            _kill_group(self.haproxy.pid)
            self.haproxy.wait(TIMEOUT)
        if started := ProcessRecord(self.folder / RECORD_NAME).find():
            _kill_group(started.pid)
            eventually(lambda: identify(started.pid) is None, what="the master's exit")

    def ask_haproxy(self, command: str, socket_name: str = "a") -> str:
        """Send a command to a socket. Return the response, or "" if HAProxy does not respond."""
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(5)
            connection.connect(str(self.folder / socket_name))
            connection.sendall(f"{command}\n".encode())
            connection.shutdown(socket.SHUT_WR)
            return b"".join(iter(partial(connection.recv, 65536), b"")).decode()
        return ""

    def servers(self) -> dict[str, str]:
        """Return HAProxy's own status of each server, such as UP, DRAIN or MAINT."""
        return {row["svname"]: row["status"].split()[0] for row in self._server_rows()}

    def in_rotation(self) -> set[str]:
        """Return the addresses of the hosts that have a server that is UP."""
        return {
            row["addr"].rpartition(":")[0] for row in self._server_rows() if row["status"].startswith("UP")
        }

    def sticky_cookie_of(self, address: str) -> str:
        """Return the value that `sticky_cookie` has for the clients of the host at `address`, or ""."""
        return next(row["cookie"] for row in self._server_rows() if row["addr"].startswith(f"{address}:"))

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command of `gossip-lb`, such as ``status``."""
        return self.run(*BALANCER, *words)

    def status(self) -> str:
        """Return the output and the exit code of `gossip-lb status`, for an error message."""
        done = self.command("status")
        return f"{done.stdout}{done.stderr}(exit code {done.returncode})"

    def get(self, path: str) -> str:
        """Return a response of the HTTP API."""
        with urlopen(self.page + path, timeout=TIMEOUT) as response:
            return response.read().decode()

    def get_json(self, path: str) -> Any:
        return json.loads(self.get(path))

    def stop(self) -> None:
        super().stop()
        self.kill_haproxy()

    def _server_rows(self) -> list[dict[str, str]]:
        rows = csv.DictReader(self.ask_haproxy("show stat -1 4 -1").splitlines())
        return [row for row in rows if row.get("status") and row["svname"] != "lb:wait"]

    def _is_ready(self) -> bool:
        with suppress(OSError):
            return bool(self.get("/readyz"))
        return False

    def _daemon_command(self) -> tuple[str, ...]:
        return (*self.program, "run")


class Site:
    """The load balancers and the hosts. Add a load balancer first: the load balancers are the seeds."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.block = free_block()
        self.balancers: list[Balancer] = []
        self.hosts: list[Host] = []
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._cleanup.close()

    def add_balancer(
        self,
        settings: str = "",
        flags: Flags | None = None,
        *,
        config: str | None = None,
        program: Sequence[str] = BALANCER,
    ) -> Balancer:
        """Start `gossip-lb` with `settings` as its lb.toml.

        With `config`, HAProxy first starts with that haproxy.cfg, as under systemd. Its admin socket must be
        ``{folder}/a``. Without `config`, `gossip-lb` generates the file and starts HAProxy.
        """
        balancer = self.new_balancer(flags, program)
        balancer.start(settings, config)
        return balancer

    def new_balancer(self, flags: Flags | None = None, program: Sequence[str] = BALANCER) -> Balancer:
        """Add a load balancer's machine, for a test that writes files before it calls `Balancer.start`."""
        number = len(self.balancers) + 1
        name, flags = f"lb-{number}", {"retry-join": self._seeds(), **(flags or {})}
        balancer = Balancer(name, f"{self.block}.{number}", self.folder / name, program, flags)
        self.balancers.append(balancer)
        self._cleanup.callback(balancer.stop)
        return balancer

    def add_host(
        self,
        name: str = "",
        flags: Flags | None = None,
        *,
        application: str | None = DJANGO,
        env: Mapping[str, str] | None = None,
        program: Sequence[str] = OURS,
        address: str = "",
    ) -> Host:
        """Start an application and an agent that advertises it. `env` configures `django_site`."""
        host = self.new_host(name, flags, program, address)
        host.env |= env or {}
        host.start(application)
        return host

    def new_host(
        self, name: str = "", flags: Flags | None = None, program: Sequence[str] = OURS, address: str = ""
    ) -> Host:
        """Add a host's machine, on which nothing runs yet."""
        number = len(self.hosts)
        name = name or f"web-{number + 1}"
        flags = {"retry-join": self._seeds(), "service": f"web={APPLICATION_PORT}", **(flags or {})}
        address = address or f"{self.block}.{FIRST_HOST + number}"
        # A host's name may be any text, so it cannot name the directory.
        host = Host(name, address, self.folder / f"host-{number + 1}", program, flags)
        self.hosts.append(host)
        self._cleanup.callback(host.stop)
        return host

    def add_hosts(self, count: int, flags: Flags | None = None, **options: Any) -> list[Host]:
        return [self.add_host("", flags, **options) for _ in range(count)]

    def load(self, traffic: Sequence[Traffic] | None = None, **options: float) -> Load:
        """Return a load on all load balancers, by default 100 requests per second of `browsers`."""
        return Load([balancer.address for balancer in self.balancers], traffic or browsers(), **options)

    def hosts_out(self) -> set[str]:
        """Return the hosts that are not UP at one or more of the HAProxys that respond."""
        views = [view for balancer in self.balancers if (view := balancer.in_rotation())]
        return {host.name for host in self.hosts if not views or any(host.address not in v for v in views)}

    def wait_until_idle(self) -> None:
        """Wait until every host is in rotation, all members know each other, and no hold is left."""
        members = [*self.balancers, *self.hosts]

        def is_idle() -> bool:
            addresses = {host.address for host in self.hosts}
            if not all(addresses <= balancer.in_rotation() for balancer in self.balancers):
                return False
            views = [member.members() for member in members]
            if not all(member.name in view for view in views for member in members):
                return False
            return not any(
                tag.startswith("hold.") for view in views for tags in view.values() for tag in tags
            )

        eventually(is_idle, TIMEOUT, self.balancers[0].status)

    def _seeds(self) -> list[str]:
        return [balancer.address for balancer in self.balancers]


def _words(flags: Flags) -> list[str]:
    words = []
    for name, value in flags.items():
        if value is True:
            words.append(f"--{name}")
        elif isinstance(value, list):
            words += [f"--{name}={each}" for each in value]
        elif value is not None:
            words.append(f"--{name}={value}")
    return words


def _kill_group(leader: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


def _enter(folder: Path) -> None:
    """Give a forked program its own session, so that it gets a service's share of CPU time."""
    os.setsid()
    os.chdir(folder)
