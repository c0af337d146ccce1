"""Makes hosts fail under load, with a real load balancer, HAProxy and agents on loopback addresses.

Usage: ``unshare -n python -m tests.e2e.lb.host_failures DIRECTORY '{"fault": "freeze"}'``

The script prints the results of the requests as one line of JSON. The network namespace is needed for the
fault `vanish`, which drops packets.
"""

import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import Any

import trio
from msgspec import Struct, json

from lb.demo.load import ClientConnection, Load, LoadTarget
from lb.haproxy.api.client import HAProxy, Sockets
from lb.haproxy.config.parser import configured_servers
from tests.compat.versions import program_of
from tests.support.agents import free_block
from tests.support.paths import ROOT
from tests.support.waiting import eventually_async

TIMEOUT = 120.0
FRONT = 8080
GROUPS = 10
UNPACKED = ROOT / ".peers" / "usr" / "sbin" / "nginx"
NGINX = """daemon off; master_process off; pid %(folder)s/pid; error_log stderr;
events { worker_connections 4096; }
http {
    access_log off; client_body_temp_path %(folder)s; proxy_temp_path %(folder)s;
    fastcgi_temp_path %(folder)s; uwsgi_temp_path %(folder)s; scgi_temp_path %(folder)s;
    server { %(listeners)s return 200 "ok\\n"; }
}
"""


class Fault(StrEnum):
    """How hosts fail."""

    FREEZE = "freeze"  # like `docker pause`: the kernel still accepts connections
    VANISH = "vanish"  # all packets are dropped
    KILL = "kill"  # the kernel refuses connections


class FailingHosts(StrEnum):
    """Which hosts fail. HAProxy's round robin follows the order in haproxy.cfg, then the order of joining."""

    ANY = "any"  # hosts join in small groups, and the failing hosts are chosen at random
    LATEST = "latest"  # chosen at random, but the failing hosts joined together
    RACK = "rack"  # the failing hosts joined together and have consecutive names


class Case(Struct, frozen=True, kw_only=True):
    """What fails, and under which load."""

    fault: Fault
    hosts: int = 5
    failing: int = 1
    rate: float = 200.0
    delay: str = "0.05"  # of each response in seconds, or `-` if nginx serves the requests
    # the number of hosts with real agents; all others, including the failing hosts, use fake agents
    agents: int = 250
    before: float = 3.0
    after: float = 15.0
    victims: FailingHosts = FailingHosts.LATEST
    version: str = ""  # the commit of an earlier gossip-lb


class Request(Struct, frozen=True):
    """One request: when it was sent, and how long it took."""

    at: float
    took: float
    is_answered: bool


class RecordingLoad(Load):
    """A load generator that records every request."""

    def __init__(self, target: LoadTarget) -> None:
        super().__init__(target)
        self.requests: list[Request] = []
        self._answered = 0

    async def _request(self, connection: ClientConnection, *, closes: bool) -> bool:
        at = trio.current_time()
        reusable = await super()._request(connection, closes=closes)
        # No other task has run since this request was counted.
        is_answered, self._answered = self.tally.answered > self._answered, self.tally.answered
        self.requests.append(Request(at, trio.current_time() - at, is_answered))
        return reusable


class FailingSite:
    """The processes of one run."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.block = free_block()
        self.front = f"{self.block}.1"
        self.config = folder / "haproxy.cfg"
        self.haproxy = HAProxy(
            Sockets(folder / "m", folder / "a", folder / "server-state"), runtime_timeout=5
        )
        self.processes: list[subprocess.Popen[bytes]] = []

    @property
    def servers(self) -> int:
        """The number of servers in haproxy.cfg."""
        return len(configured_servers(self.config.read_bytes())) if self.config.exists() else 0

    def run(self, *command: str) -> subprocess.Popen[bytes]:
        """Start a program that is stopped together with the site."""
        with (self.folder / f"{len(self.processes)}.log").open("wb") as sink:
            process = subprocess.Popen(command, stdout=sink, stderr=sink, stdin=subprocess.DEVNULL)
        self.processes.append(process)
        return process

    def start_balancer(self, version: str) -> None:
        """Start gossip-lb, which starts HAProxy."""
        options = {
            **{"node": "lb", "bind": self.front, "rpc-addr": "", "listen": f"{self.front}:{FRONT}"},
            **{
                "config-path": self.config,
                "master-socket": self.folder / "m",
                "admin-socket": self.folder / "a",
            },
            **{"state-file": self.folder / "server-state", "stats-bind": ""},
        }
        words = [f"--{option}={value}" for option, value in options.items()]
        program = (
            program_of(version, self.folder / version, "lb") if version else (sys.executable, "-m", "lb")
        )
        self.run(*program, "run", "--start-haproxy", "--stop-haproxy-on-exit", *words)

    def start_hosts(self, delay: str, addresses: Sequence[str], agents: int) -> list[subprocess.Popen[bytes]]:
        """Start hosts that fail together, the first `agents` of them with real agents."""
        real, others = addresses[:agents], addresses[agents:]
        started = []
        if real:
            started.append(self.run(sys.executable, "-m", "tests.e2e.lb.hosts", self.front, delay, *real))
        if others:
            started.append(self.run(sys.executable, "-m", "tests.e2e.lb.many_members", self.front, *others))
        if delay == "-":
            started.append(self._start_nginx(addresses))
        return started

    def _start_nginx(self, addresses: Sequence[str]) -> subprocess.Popen[bytes]:
        folder = self.folder / f"nginx-{len(self.processes)}"
        folder.mkdir()
        listeners = " ".join(f"listen {address}:8000 backlog=511;" for address in addresses)
        (folder / "nginx.conf").write_text(NGINX % {"folder": folder, "listeners": listeners})
        return self.run(str(UNPACKED), "-e", "stderr", "-p", str(folder), "-c", str(folder / "nginx.conf"))

    def swaps(self) -> list[str]:
        """Return the load balancer's log lines about configuration updates."""
        lines = (self.folder / "0.log").read_text(errors="replace").splitlines()
        return [line for line in lines if "event=lb.swap" in line]

    def stop(self) -> None:
        """Stop all processes, starting with the load balancer and its HAProxy."""
        for process in self.processes:
            process.send_signal(signal.SIGCONT)
            process.send_signal(signal.SIGTERM if process is self.processes[0] else signal.SIGKILL)
            process.wait(30)


@asynccontextmanager
async def failing_site(folder: Path) -> AsyncIterator[FailingSite]:
    """Yield a site, and stop all of its processes afterwards."""
    site = FailingSite(folder)
    try:
        yield site
    finally:
        site.stop()


def inject_failure(
    fault: Fault, processes: Sequence[subprocess.Popen[bytes]], addresses: Sequence[str]
) -> None:
    """Make the hosts fail."""
    if fault is Fault.VANISH:
        for host in addresses:
            for chain, side in (("INPUT", "-d"), ("OUTPUT", "-s")):
                subprocess.run(["iptables", "-A", chain, side, host, "-j", "DROP"], check=True)
    else:
        for process in processes:
            process.send_signal(signal.SIGSTOP if fault is Fault.FREEZE else signal.SIGKILL)


async def populate(site: FailingSite, case: Case) -> tuple[list[subprocess.Popen[bytes]], list[str]]:
    """Start all hosts. Return the processes and the addresses of the hosts that will fail."""
    addresses = sorted(f"{site.block}.{number}" for number in range(2, case.hosts + 2))
    is_rack = case.victims is FailingHosts.RACK
    doomed = addresses[-case.failing :] if is_rack else Random(case.hosts).sample(addresses, case.failing)
    groups = GROUPS if case.victims is FailingHosts.ANY else 1
    victims, joined = [], 0
    for group in (addresses[first::groups] for first in range(groups)):
        site.start_hosts(case.delay, [each for each in group if each not in doomed], case.agents // groups)
        if theirs := [each for each in doomed if each in group]:
            victims += site.start_hosts(case.delay, theirs, case.agents if case.agents >= case.hosts else 0)
        joined += len(group)
        await eventually_async(lambda joined=joined: site.servers == joined, TIMEOUT)
    return victims, doomed


async def perform(case: Case, folder: Path) -> dict[str, object]:
    """Make hosts fail under load, and return the results of the requests."""
    async with failing_site(folder) as site, trio.open_nursery() as nursery:
        site.start_balancer(case.version)
        await eventually_async(site.haproxy.identity, TIMEOUT)
        victims, doomed = await populate(site, case)
        load = RecordingLoad(LoadTarget(site.front, FRONT))
        nursery.start_soon(load.run_open_loop, case.rate, 0.5, Random(4))
        await trio.sleep(case.before)
        swaps, before = len(site.swaps()), await site.haproxy.master.processes()
        struck = trio.current_time()
        await trio.to_thread.run_sync(inject_failure, case.fault, victims, doomed)
        await trio.sleep(case.after)
        load.stop()
        tally = load.tally
        await eventually_async(lambda: tally.sent == tally.answered + tally.failed, 60)
        after = await site.haproxy.master.processes()
        made = len(site.swaps()) - swaps
        nursery.cancel_scope.cancel()
    return {
        **outcome(load.requests, struck),
        "failures": dict(tally.failures),
        "changes": made,
        "reloads": after.reloads - before.reloads,
        "servers": site.servers,
    }


def outcome(requests: Sequence[Request], struck: float) -> dict[str, object]:
    """Summarize the requests before and after the hosts failed."""
    earlier = [request.took for request in requests if request.at < struck]
    later = [request.took for request in requests if request.at >= struck]
    lost = [request.at - struck for request in requests if not request.is_answered]
    return {
        "sent": len(requests),
        "failed": len(lost),
        "last_failed_sent_after": round(max(lost, default=0.0), 2),
        "slowest": round(max(request.took for request in requests), 3),
        "p99.9_before": round(percentile(earlier, 0.999), 4),
        "p99.9_after": round(percentile(later, 0.999), 4),
    }


def percentile(values: Sequence[float], share: float) -> float:
    """Return the value that `share` of `values` do not exceed."""
    return sorted(values)[min(len(values) - 1, int(share * len(values)))]


def run_alone(case: Case, folder: Path) -> dict[str, Any]:
    """Run `case` in a new network namespace and return its results."""
    program = ["unshare", "-n", sys.executable, "-m", "tests.e2e.lb.host_failures"]
    command = [*program, str(folder), json.encode(case).decode()]
    limit = 3 * TIMEOUT + case.before + case.after
    done = subprocess.run(command, capture_output=True, text=True, timeout=limit, check=False)
    assert done.returncode == 0, done.stderr
    found: dict[str, Any] = json.decode(done.stdout)
    return found


if __name__ == "__main__":
    where, chosen = Path(sys.argv[1]), json.decode(sys.argv[2], type=Case)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    sys.stdout.write(json.encode(trio.run(perform, chosen, where)).decode() + "\n")
