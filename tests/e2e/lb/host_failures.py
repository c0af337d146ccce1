"""Makes hosts fail under load, with a real load balancer, HAProxy and agents on loopback addresses.

Usage: ``unshare -n python -m tests.e2e.lb.host_failures DIRECTORY '{"fault": "freeze"}'``

The script prints the results of the requests as one line of JSON. The network namespace is needed for the
fault `vanish`, which drops packets.
"""

import re
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from random import Random
from tempfile import mkdtemp
from typing import Any

from msgspec import Struct, json

from tests.compat.versions import program_of
from tests.support.forked import Process
from tests.support.load import REQUEST_TIMEOUT, Http, Traffic
from tests.support.paths import ROOT
from tests.support.site import BALANCER, Site
from tests.support.waiting import eventually

TIMEOUT = 120.0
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


def start_hosts(site: Site, delay: str, addresses: Sequence[str], agents: int) -> list[Process]:
    """Start hosts that fail together, the first `agents` of them with real agents."""
    [balancer] = site.balancers
    python = ("env", f"PYTHONPATH={ROOT}", sys.executable, "-m")
    commands = []
    if real := addresses[:agents]:
        commands.append((*python, "tests.e2e.lb.hosts", balancer.address, delay, *real))
    if others := addresses[agents:]:
        commands.append((*python, "tests.e2e.lb.many_members", balancer.address, *others))
    if delay == "-":
        folder = mkdtemp(dir=site.folder)
        listeners = " ".join(f"listen {address}:8000 backlog=511;" for address in addresses)
        Path(folder, "nginx.conf").write_text(NGINX % {"folder": folder, "listeners": listeners})
        commands.append((str(UNPACKED), "-e", "stderr", "-p", folder, "-c", f"{folder}/nginx.conf"))
    return [balancer.spawn(command, "hosts.log") for command in commands]


def inject_failure(fault: Fault, processes: Sequence[Process], addresses: Sequence[str]) -> None:
    """Make the hosts fail."""
    if fault is Fault.VANISH:
        for host in addresses:
            for chain, side in (("INPUT", "-d"), ("OUTPUT", "-s")):
                subprocess.run(["iptables", "-A", chain, side, host, "-j", "DROP"], check=True)
    else:
        for process in processes:
            process.send_signal(signal.SIGSTOP if fault is Fault.FREEZE else signal.SIGKILL)


def populate(site: Site, case: Case) -> tuple[list[Process], list[str]]:
    """Start all hosts. Return the processes and the addresses of the hosts that will fail."""
    addresses = sorted(f"{site.block}.{number}" for number in range(2, case.hosts + 2))
    is_rack = case.victims is FailingHosts.RACK
    doomed = addresses[-case.failing :] if is_rack else Random(case.hosts).sample(addresses, case.failing)
    groups = GROUPS if case.victims is FailingHosts.ANY else 1
    victims = []
    for group in (addresses[first::groups] for first in range(groups)):
        start_hosts(site, case.delay, [each for each in group if each not in doomed], case.agents // groups)
        if theirs := [each for each in doomed if each in group]:
            victims += start_hosts(site, case.delay, theirs, case.agents if case.agents >= case.hosts else 0)
        eventually(lambda group=group: set(group) <= site.balancers[0].in_rotation(), TIMEOUT)
    return victims, doomed


def perform(case: Case, site: Site) -> dict[str, object]:
    """Make hosts fail under load, and return the results of the requests."""
    program = program_of(case.version, site.folder / case.version, "lb") if case.version else BALANCER
    balancer = site.add_balancer(flags={"health-check": None}, program=program)
    victims, doomed = populate(site, case)

    def counts() -> tuple[int, int]:
        workers = balancer.ask_haproxy("show proc", socket_name="m")
        return balancer.log().count("event=lb.swap"), int(re.search(r"master +(\d+)", workers)[1])

    half = case.rate / 2
    traffic = [Traffic("new", half, Http()), Traffic("pooled", half, Http(keep_alive=True))]
    with site.load(traffic, timeout=REQUEST_TIMEOUT) as load:
        time.sleep(case.before)
        (swaps, reloads), struck = counts(), time.time()
        inject_failure(case.fault, victims, doomed)
        time.sleep(case.after)
    earlier = [each.ended - each.sent for each in load.exchanges if each.sent < struck]
    later = [each.ended - each.sent for each in load.exchanges if each.sent >= struck]
    return {
        "sent": len(load.exchanges),
        "failed": len(load.failures),
        "failures": load.problems,
        "slowest": round(load.slowest, 3),
        "p99.9_before": round(percentile(earlier, 0.999), 4),
        "p99.9_after": round(percentile(later, 0.999), 4),
        "changes": counts()[0] - swaps,
        "reloads": counts()[1] - reloads,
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
    with Site(where) as started:
        sys.stdout.write(json.encode(perform(chosen, started)).decode() + "\n")
