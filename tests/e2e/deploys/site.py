"""A site on loopback addresses: hosts with gunicorn and an agent, behind two load balancers."""

from __future__ import annotations

import csv
import fcntl
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path

from gossip.drain.holds import holds_in
from gossip.errors import GossipError
from gossip.ipc.client import Client
from tests.e2e.deploys.load import COOKIE, PORT
from tests.support import forked
from tests.support.agents import OURS, free_block
from tests.support.waiting import eventually

LB = (sys.executable, "-m", "lb")
RELEASE_SCRIPT = str(Path(__file__).with_name("release.sh"))
START_LOCK = "start.lock"
FIRST_CONFIG = """\
global
    stats socket {folder}/admin.sock level admin
frontend www
    timeout client 5s
    bind {address}:{port}
"""


class Member:
    """A machine with its own address and directory, which runs an agent or `gossip-lb`."""

    def __init__(self, name: str, address: str, folder: Path, seeds: list[str]) -> None:
        self.name = name
        self.address = address
        self.folder = folder / name
        self.folder.mkdir()
        self.env = {**os.environ, "XDG_RUNTIME_DIR": str(self.folder), "GOSSIP_RPC_ADDR": f"{address}:7373"}
        self._flags = [f"--node={name}", f"--bind={address}", "--retry-interval=1s"]
        self._flags += [f"--retry-join={seed}" for seed in seeds if seed != address]
        self._daemon: forked.Forked | None = None

    def _start(self, command: list[str], output: Path, errors: Path | None = None) -> forked.Forked:
        return forked.Forked(command, output, errors, env=self.env, prepare=partial(_enter, self.folder))

    def _start_daemon(self, *command: str) -> None:
        self._daemon = self._start([*command, *self._flags], self.folder / "daemon.log")

    def kill_daemon(self) -> None:
        """Kill the agent or `gossip-lb` with SIGKILL."""
        if self._daemon is not None:
            self._daemon.kill()
            self._daemon.wait()

    def holds(self) -> dict[str, list[str]]:
        """Return the phases of each member's holds, as this member sees them."""
        with suppress(GossipError), Client(self.env["GOSSIP_RPC_ADDR"]) as client:
            return {m.name: [hold.phase.value for hold in holds_in(m.tags)] for m in client.members()}
        return {}


class Host(Member):
    """An application host."""

    def __init__(self, name: str, address: str, folder: Path, seeds: list[str], import_time: float) -> None:
        super().__init__(name, address, folder, seeds)
        self.env |= {"PYTHON": sys.executable, "ADDRESS": f"{address}:8000", "HOST_NAME": name}
        self.env["IMPORT_SECONDS"] = str(import_time)
        self.pause = self.folder / "pause"  # the deploy's command waits while this file exists
        self._deploys: list[forked.Forked] = []

    def start(self) -> None:
        subprocess.run([RELEASE_SCRIPT, "first"], cwd=self.folder, env=self.env, check=True)
        self.start_daemon()

    def start_daemon(self) -> None:
        self._start_daemon(*OURS, "agent", "--service=shop=8000")

    def deploy(self, release: str, *options: str) -> forked.Forked:
        """Start `gossip deploy`. Its output goes to the files RELEASE.out and RELEASE.log."""
        command = [*OURS, "deploy", *options, "--", RELEASE_SCRIPT, release]
        self._deploys.append(self._start(command, self.folder / f"{release}.out", self.log(release)))
        return self._deploys[-1]

    def log(self, release: str) -> Path:
        return self.folder / f"{release}.log"

    @property
    def release(self) -> str:
        """The release of the latest command that has started."""
        return (self.folder / "release").read_text().strip()

    @property
    def command_times(self) -> tuple[float, float]:
        """When the latest command began and ended. The end is the earlier time while the command runs."""
        began, ended = (float((self.folder / name).read_text() or 0) for name in ("began", "ended"))
        return began, ended

    def wait_for_command(self) -> None:
        self.pause.unlink(missing_ok=True)
        eventually(lambda: 0 < self.command_times[0] <= self.command_times[1], what="the command's end")

    def stop(self) -> None:
        for deploy in self._deploys:
            deploy.kill()
        self.kill_daemon()
        with suppress(FileNotFoundError, ProcessLookupError):
            self.wait_for_command()  # a command that is still running would start another gunicorn
            os.killpg(int((self.folder / "pid").read_text()), signal.SIGKILL)


class Balancer(Member):
    """`gossip-lb` with the built-in template, next to an HAProxy that it has not started itself."""

    _haproxy: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        first = FIRST_CONFIG.format(folder=self.folder, address=self.address, port=PORT)
        (self.folder / "haproxy.cfg").write_text(first)
        (self.folder / "lb.toml").write_text(f'[lb.haproxy]\nsticky_cookie = "{COOKIE}"\n')
        self.env["GOSSIP_LB_CONFIG_PATH"] = str(self.folder / "haproxy.cfg")
        self.start_haproxy()
        self.start_daemon()

    def start_daemon(self) -> None:
        self._start_daemon(
            *(*LB, "run", "--take-over", "--backend=shop", "--health-check=/health", "--stats-bind="),
            *(f"--listen={self.address}:{PORT}", "--allow-network=127.0.0.0/8", "--lb-config=lb.toml"),
            *(f"--master-socket={self.folder}/master.sock", f"--admin-socket={self.folder}/admin.sock"),
        )

    def start_haproxy(self) -> None:
        command = ["haproxy", "-W", "-S", f"{self.folder}/master.sock", "-f", f"{self.folder}/haproxy.cfg"]
        with (self.folder / "haproxy.log").open("ab") as log:
            self._haproxy = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        eventually(lambda: self._ask("show info"), what="HAProxy's start")

    def kill_haproxy(self) -> None:
        """Kill HAProxy's master and workers with SIGKILL."""
        if self._haproxy is not None and self._haproxy.poll() is None:
            os.killpg(self._haproxy.pid, signal.SIGKILL)
            self._haproxy.wait()

    def in_rotation(self) -> dict[str, str] | None:
        """Return the names of the servers that are UP by their IP address, or None without a response."""
        if not (text := self._ask("show stat -1 4 -1")):
            return None
        rows = csv.DictReader(text.splitlines())
        return {row["addr"].split(":")[0]: row["svname"] for row in rows if row["status"].startswith("UP")}

    def status(self) -> str:
        """Return the output and the exit code of `gossip-lb status`."""
        done = forked.ask([*LB, "status"], 30, env=self.env)
        return f"{done.stdout}{done.stderr}(exit code {done.returncode})"

    def stop(self) -> None:
        self.kill_daemon()
        self.kill_haproxy()

    def _ask(self, command: str) -> str:
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(5)
            connection.connect(str(self.folder / "admin.sock"))
            connection.sendall(f"{command}\n".encode())
            return b"".join(iter(partial(connection.recv, 65536), b"")).decode()
        return ""


class Site:
    """The hosts and the load balancers."""

    def __init__(self, folder: Path, hosts: int, import_time: float) -> None:
        self._folder = folder
        block = free_block()
        self.addresses = seeds = [f"{block}.1", f"{block}.2"]  # of the load balancers
        self.balancers = [Balancer(f"lb-{n}", seed, folder, seeds) for n, seed in enumerate(seeds, start=1)]
        self.hosts = [
            Host(f"web-{n}", f"{block}.{10 + n}", folder, seeds, import_time) for n in range(1, hosts + 1)
        ]

    def deploy_at_once(self, release: str, *options: str) -> dict[str, forked.Forked]:
        """Start `gossip deploy` on every host. A lock holds the processes back until all are ready."""
        with (self._folder / START_LOCK).open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            deploys = {host.name: host.deploy(release, *options) for host in self.hosts}
            ready = [host.folder / f"{deploys[host.name].pid}.ready" for host in self.hosts]
            eventually(lambda: all(map(Path.exists, ready)), what="the deploys' imports")
        return deploys

    def hosts_out(self) -> set[str]:
        """Return the hosts that are not UP at one or both of the HAProxys that respond."""
        views = [view for balancer in self.balancers if (view := balancer.in_rotation()) is not None]
        return {host.name for host in self.hosts if any(host.address not in view for view in views)}

    def wait_until_idle(self) -> None:
        """Wait until every host is in rotation and knows all members, and the load balancers see no hold."""
        members = [*self.balancers, *self.hosts]
        idle = {member.name: [] for member in members}
        eventually(
            lambda: (
                all(len(balancer.in_rotation() or ()) == len(self.hosts) for balancer in self.balancers)
                and all(balancer.holds() == idle for balancer in self.balancers)
                and all(host.holds().keys() == idle.keys() for host in self.hosts)
            ),
            what=self.balancers[0].status,
            interval=0.3,
        )


@contextmanager
def running_site(folder: Path, hosts: int, import_time: float) -> Iterator[Site]:
    """Start a site whose application takes `import_time` seconds to import, and kill it afterwards."""
    site = Site(folder, hosts, import_time)
    with ExitStack() as stack:
        for member in (*site.balancers, *site.hosts):
            stack.callback(member.stop)
            member.start()
        site.wait_until_idle()
        yield site


def _enter(folder: Path) -> None:
    """Give a forked program its own session, so that it gets a service's share of CPU time.

    After its imports, the program waits while `Site.deploy_at_once` holds its lock.
    """
    os.setsid()
    import_module("gossip.cli.commands.deploy")
    import_module("gossip.cli.deploy_host")
    import_module("gossip.drain.deploy")
    os.chdir(folder)
    Path(f"{os.getpid()}.ready").touch()
    with (folder.parent / START_LOCK).open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
