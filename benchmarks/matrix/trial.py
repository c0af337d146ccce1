"""Runs one site through one fault. The runner starts this module in new namespaces, once for each contender.

The argument is a `SiteConfig` as JSON. The process prints an empty line when its site is up, reads the
monotonic time at which the run starts, and prints an `Outcome` as JSON. Its exit ends all of the site.
"""

import asyncio
import sys
import time

from msgspec import json

from benchmarks.matrix.cells import Cell, Fault, Scope
from benchmarks.matrix.clients import Clients
from benchmarks.matrix.faults import inject
from benchmarks.matrix.results import Outcome
from benchmarks.matrix.schedule import Schedule, plan
from benchmarks.matrix.site import HTTP_PORT, PORTS, Site, SiteConfig, ask_haproxy


async def measure(site: Site, cell: Cell, schedule: Schedule, began: float) -> Clients:
    """Send the schedule's requests while the fault comes and goes, and return the clients."""
    clients = Clients("127.0.0.1", HTTP_PORT, began)
    work = [clients.run(schedule.requests), asyncio.to_thread(_cause_fault, site, cell, schedule, began)]
    if (cell.fault, cell.scope) == (Fault.BURST, Scope.ONE):
        # HAProxy would spread a burst over all hosts, so this burst bypasses HAProxy and is not counted.
        work.append(Clients(site.hosts[0].address, PORTS["web"], began).run(schedule.bursts(1)))
    await asyncio.gather(*work)
    return clients


def _cause_fault(site: Site, cell: Cell, schedule: Schedule, began: float) -> None:
    hosts = site.hosts if cell.scope is Scope.ALL else site.hosts[:1]
    _sleep_until(began + schedule.fault_start)
    with inject(cell.fault, site, hosts):
        _sleep_until(began + schedule.fault_end)


def _sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - time.monotonic()))


def main() -> None:
    """Run the site of the command line."""
    config = json.decode(sys.argv[1], type=SiteConfig)
    site = Site(config)
    site.start()
    version = ask_haproxy("show version").strip().partition("-")[0]
    print(flush=True)
    began = float(input())
    clients = asyncio.run(measure(site, config.cell, plan(config.cell, config.run), began))
    outcome = Outcome(
        version, round(clients.lag, 3), dict(clients.sent), clients.failures, len(clients.moved)
    )
    print(json.encode(outcome).decode(), flush=True)


if __name__ == "__main__":
    main()
