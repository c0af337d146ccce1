"""``python -m benchmarks.faults``: measure what an application's faults cost, beside HAProxy and nginx.

Each cell of the table has its own site: four Django hosts, two load balancers and a Redis server, which the
health check queries. Plain HAProxy runs the haproxy.cfg that gossip-lb has generated, without gossip-lb.
"""

import argparse
import os
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import pairwise, product
from multiprocessing import Manager
from pathlib import Path
from threading import Barrier
from typing import NamedTuple

from tests.e2e.traffic.shop import (
    AMPLE_THREADS,
    BROKEN,
    CLIENT_TIMEOUT,
    FAULTS,
    FEW_THREADS,
    HOSTS,
    LONG_OUTAGE,
    SHORT_OUTAGE,
    Shop,
    open_shop,
)
from tests.support.load import HTTP_PORT, Exchange, Load
from tests.support.paths import ROOT
from tests.support.site import APPLICATION_PORT, Site
from tests.support.waiting import accepts_connections, eventually

OUTAGES = {"short-outage": SHORT_OUTAGE, "long-outage": LONG_OUTAGE}
UTILIZATIONS = {"load-50": 0.5, "load-90": 0.9}
"""The cases in which the hosts have few threads, and one host answers 500 at once."""
CASES = (*FAULTS, *UTILIZATIONS, "broken-url", *OUTAGES)
BALANCERS = ("gossip-lb", "haproxy", "nginx")
RATE = 100
WARM_UP_REQUESTS = 3 * RATE
START_TIMEOUT = 180.0
BROKEN_SHARE = 0.2
MIN_ABSENCE = 1.0
"""A host is out once it gets no request for this many seconds. In rotation, it gets 12 or more per second."""
NGINX = """daemon off; master_process off; pid nginx.pid; events {{ worker_connections 1000; }}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    upstream web {{ {servers} }}
    server {{
        listen {listen};
        location / {{
            proxy_pass http://web;
            proxy_next_upstream error timeout http_500;
            proxy_read_timeout 30s;  # like the generated `timeout server`
        }}
    }}
}}
"""


class Cell(NamedTuple):
    """One measurement. `version` names a directory in ``.haproxy``, or is "" for the distribution's."""

    case: str
    balancer: str
    version: str


def replace_haproxy_with_nginx(site: Site) -> None:
    """Run nginx on the address of each load balancer."""
    servers = " ".join(f"server {host.address}:{APPLICATION_PORT} max_fails=3;" for host in site.hosts)
    for balancer in site.balancers:
        balancer.kill_haproxy()
        eventually(lambda address=balancer.address: not accepts_connections(address, HTTP_PORT))
        config = NGINX.format(servers=servers, listen=f"{balancer.address}:{HTTP_PORT}")
        (balancer.folder / "nginx.conf").write_text(config)
        balancer.spawn(["nginx", "-e", "stderr", "-p", str(balancer.folder), "-c", "nginx.conf"], "nginx.log")
        eventually(partial(accepts_connections, balancer.address, HTTP_PORT), what="nginx")


def format_failures(exchanges: list[Exchange]) -> str:
    """Return the number and the share of the `exchanges` that have failed."""
    failed = sum(bool(exchange.problem) for exchange in exchanges)
    return f"{failed:,} of {len(exchanges):,} ({failed / len(exchanges):.2%})"


def measure_failing_host(shop: Shop, load: Load, fault: str, seconds: float) -> str:
    """Give one host `fault` for `seconds`."""
    host = shop.site.hosts[0]
    with load:
        load.wait_for(WARM_UP_REQUESTS)
        began = time.time()
        host.inject(fault)
        time.sleep(seconds)
        ended = time.time()
    arrivals = pairwise([*host.faulty_requests(), ended])
    absences = [last - began for last, following in arrivals if following - last >= MIN_ABSENCE]
    out = f"out after {absences[0]:.1f} s" if absences else "never out"
    return f"{out}; {format_failures([each for each in load.exchanges if each.sent >= began])} failed"


def measure_broken_url(shop: Shop, seconds: float) -> str:
    """Send a share of the requests to a URL that fails on every host."""
    with shop.load(RATE, broken_share=BROKEN_SHARE, timeout=CLIENT_TIMEOUT) as load:
        time.sleep(seconds)
    return f"{format_failures([each for each in load.exchanges if each.kind != BROKEN])} good requests failed"


def measure_outage(shop: Shop, seconds: float) -> str:
    """Stop the database during the rollout of a bad release."""
    release = "answers-500"
    with shop.load(RATE, timeout=CLIENT_TIMEOUT) as load:
        load.wait_for(WARM_UP_REQUESTS)
        outage = shop.roll_out_with_outage(load, release, seconds)
    reached = f"the bad release reached {len(shop.reached(release))} of {HOSTS} hosts"
    return f"served {outage.recovery:.1f} s after an outage of {seconds} s; {reached}"


def measure(cell: Cell, seconds: float, all_started: Barrier) -> str:
    """Return the table's row for `cell`. This changes the PATH, so each cell needs its own process."""
    folders = ROOT / ".haproxy" / cell.version, os.environ["PATH"], *ROOT.glob(".peers/usr/*bin")
    os.environ["PATH"] = os.pathsep.join(map(str, folders))
    threads = FEW_THREADS if cell.case in UTILIZATIONS else AMPLE_THREADS
    with tempfile.TemporaryDirectory() as folder, open_shop(Path(folder), threads) as shop:
        version = shop.site.balancers[0].ask_haproxy("show version").strip().partition("-")[0]
        if cell.balancer != "gossip-lb":
            shop.remove_gossip()
        if cell.balancer == "nginx":
            replace_haproxy_with_nginx(shop.site)
            version = ""
        all_started.wait(START_TIMEOUT)  # the start of a site would take CPU time from the running cells
        idle_before, began = idle_seconds(), time.monotonic()
        if cell.case in FAULTS:
            result = measure_failing_host(shop, shop.load(RATE, timeout=CLIENT_TIMEOUT), cell.case, seconds)
        elif cell.case in UTILIZATIONS:
            result = measure_failing_host(shop, shop.load_at(UTILIZATIONS[cell.case]), "fails-fast", seconds)
        elif cell.case in OUTAGES:
            result = measure_outage(shop, OUTAGES[cell.case])
        else:
            result = measure_broken_url(shop, seconds)
        idle_cores = (idle_seconds() - idle_before) / (time.monotonic() - began)
    return f"| {cell.case} | {cell.balancer} | {version} | {result} | {idle_cores:.1f} |"


def measure_together(cells: list[Cell], seconds: float) -> Iterator[str]:
    """Run `cells` at the same time, and yield their rows."""
    with Manager() as manager, ProcessPoolExecutor(len(cells), max_tasks_per_child=1) as pool:
        yield from pool.map(partial(measure, seconds=seconds, all_started=manager.Barrier(len(cells))), cells)


def idle_seconds() -> float:
    """Return the idle time of all cores since the machine started."""
    return float(Path("/proc/uptime").read_text().split()[1])


def select_cells(cases: list[str], balancers: list[str], versions: list[str]) -> Iterator[Cell]:
    """Yield the combinations that exist: only gossip-lb has rollouts, and nginx needs no HAProxy."""
    for case, balancer in product(cases, balancers):
        if case in OUTAGES and balancer != "gossip-lb":
            continue
        for version in [""] if balancer == "nginx" else versions:
            yield Cell(case, balancer, "" if version == "default" else version)


def main() -> None:
    """Print a row for each selected cell."""
    versions = ["default", *sorted(path.parent.name for path in ROOT.glob(".haproxy/*/haproxy"))]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--balancers", nargs="+", choices=BALANCERS, default=BALANCERS)
    parser.add_argument(
        "--haproxy",
        nargs="+",
        choices=versions,
        default=["default"],
        help="`make .haproxy/3.4/haproxy` adds a version",
    )
    parser.add_argument("--seconds", type=float, default=120, help="of each fault [default: %(default)s]")
    parser.add_argument("--jobs", type=int, default=4, help="cells that run at once [default: %(default)s]")
    options = parser.parse_args()
    cells = list(select_cells(options.cases, options.balancers, options.haproxy))
    print("| case | load balancer | HAProxy | result | idle cores |\n|---|---|---|---|--:|", flush=True)
    for first in range(0, len(cells), options.jobs):
        for row in measure_together(cells[first : first + options.jobs], options.seconds):
            print(row, flush=True)


if __name__ == "__main__":
    main()
