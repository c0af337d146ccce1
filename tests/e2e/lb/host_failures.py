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
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from msgspec import Struct, json

from tests.e2e.lb.namespace import run_in_namespace, scenario_main
from tests.support.forked import Process
from tests.support.load import REQUEST_TIMEOUT, Http, Traffic
from tests.support.paths import ROOT
from tests.support.site import Site
from tests.support.waiting import eventually

TIMEOUT = 120.0
RATE, RESPONSE_DELAY = 200, 0.05


class Fault(StrEnum):
    """How hosts fail."""

    FREEZE = "freeze"  # like `docker pause`: the kernel still accepts connections, and the hosts resume
    VANISH = "vanish"  # all packets are dropped for good
    KILL = "kill"  # the kernel refuses connections


class Case(Struct, frozen=True, kw_only=True):
    """What fails."""

    fault: Fault
    hosts: int = 5
    failing: int = 1


def start_hosts(site: Site, addresses: Sequence[str]) -> Process:
    """Start hosts that fail together."""
    [balancer] = site.balancers
    program = ("env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "tests.e2e.lb.hosts")
    return balancer.spawn((*program, balancer.address, str(RESPONSE_DELAY), *addresses), "hosts.log")


def inject_failure(fault: Fault, process: Process, addresses: Sequence[str]) -> None:
    """Make the hosts fail."""
    if fault is Fault.VANISH:
        for host in addresses:
            for chain, side in (("INPUT", "-d"), ("OUTPUT", "-s")):
                subprocess.run(["iptables", "-A", chain, side, host, "-j", "DROP"], check=True)
    else:
        process.send_signal(signal.SIGSTOP if fault is Fault.FREEZE else signal.SIGKILL)


def perform(case: Case, site: Site) -> dict[str, object]:
    """Make hosts fail under load, and return the results of the requests."""
    balancer = site.add_balancer(flags={"health-check": None})
    addresses = sorted(f"{site.block}.{number}" for number in range(2, case.hosts + 2))
    doomed = Random(case.hosts).sample(addresses, case.failing)
    start_hosts(site, [each for each in addresses if each not in doomed])
    victims = start_hosts(site, doomed)
    eventually(lambda: set(addresses) <= balancer.in_rotation(), TIMEOUT)

    def reloads() -> int:
        return int(re.search(r"master +(\d+)", balancer.ask_haproxy("show proc", socket_name="m"))[1])

    traffic = [Traffic("new", RATE / 2, Http()), Traffic("pooled", RATE / 2, Http(keep_alive=True))]
    # A request that has reached a failing host waits until the host resumes, or the client gives up.
    with site.load(traffic, timeout=REQUEST_TIMEOUT, max_stall=REQUEST_TIMEOUT) as load:
        load.wait_for(3 * RATE)
        reloads_before, struck = reloads(), time.time()
        inject_failure(case.fault, victims, doomed)
        eventually(lambda: balancer.in_rotation().isdisjoint(doomed), TIMEOUT)
        avoided_at = time.time()
        load.wait_for(3 * RATE)
        if case.fault is Fault.FREEZE:
            victims.send_signal(signal.SIGCONT)
    return {
        "sent": len(load.exchanges),
        "failures": load.problems,
        "failed_kinds": sorted({each.kind for each in load.failures}),
        "failed_later": sum(each.sent > avoided_at for each in load.failures),
        "avoided_after": round(avoided_at - struck, 1),
        "slowest": round(load.slowest, 1),
        "reloads": reloads() - reloads_before,
    }


def run_alone(case: Case, folder: Path) -> Any:
    """Run `case` in a new network namespace and return its results."""
    return run_in_namespace(__name__, folder, json.encode(case).decode())


if __name__ == "__main__":
    scenario_main(partial(perform, json.decode(sys.argv[2], type=Case)))
