"""Runs one trial inside new namespaces, and prints its figures as JSON.

Usage: ``python -m benchmarks.growth.trial servers|routes NUMBER``, or
``python -m benchmarks.growth.trial costs|stalls|balancer NUMBER PROGRAM [features]``
"""

import json
import os
import socket
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from benchmarks.comparison.namespace import raise_loopback
from benchmarks.comparison.proc import cpu_seconds, memory
from benchmarks.growth.crowd_trial import measure_balancer, measure_costs, measure_stalls
from benchmarks.growth.instruments import MIB, StallMeter, cpu_with_children, wakeups
from benchmarks.growth.report import Figures
from benchmarks.growth.site import BALANCER, PROXY_PORT, RESPONSE_BODY, SPARE_HOSTS, TIMEOUT, Site
from lb.haproxy.api.observer import FULL_INTERVAL_PER_SERVER, QUIET_TIME

SETTLE_MARGIN = 3.0
"""Seconds to wait after gossip-lb should have read the last changes of the arriving servers."""
REST_SECONDS = 8.0
"""Too short to include gossip-lb's full comparison with HAProxy, which runs every 30 s, in every trial."""
AFTERMATH_SECONDS = 1.5
"""How long the CPU time still counts after a new server has appeared in haproxy.cfg."""
STATUS_READS = 2
CONNECTIONS, REQUESTS_PER_CONNECTION, REQUEST_ROUNDS = 10, 200, 5


def measure_servers(folder: Path, size: int) -> Figures:
    """Take a site with `size` servers through arrival, rest, single new servers and an outage."""
    site = Site(folder, size)
    with StallMeter(site.pid, BALANCER) as arrival:
        site.announce_all()
        time.sleep(max(QUIET_TIME, FULL_INTERVAL_PER_SERVER * size) + SETTLE_MARGIN)
    rest = _measure_rest(site)
    new_server_cpu = _measure_new_server(site, rest["rest_cpu"])
    with StallMeter(site.pid, BALANCER) as outage:
        site.kill_fragile_application()
        for _ in range(STATUS_READS):
            time.sleep(1)
            site.read_status()
    return {
        **rest,
        "new_server_cpu": new_server_cpu,
        "arrival_stall_cpu": arrival.cpu * 1000,
        "outage_stall_cpu": outage.cpu * 1000,
        "outage_stall": outage.elapsed * 1000,
    }


def _measure_rest(site: Site) -> Figures:
    worker = site.worker_pid()
    used, haproxy_used, slept = cpu_with_children(site.pid), cpu_seconds(worker), wakeups(site.pid)
    time.sleep(REST_SECONDS)
    woken = sum(count - slept.get(thread, 0) for thread, count in wakeups(site.pid).items())
    return {
        "rest_cpu": (cpu_with_children(site.pid) - used) * 1000 / REST_SECONDS,
        "rest_wakeups": woken / REST_SECONDS,
        "haproxy_rest_cpu": (cpu_seconds(worker) - haproxy_used) * 1000 / REST_SECONDS,
        "memory": memory(site.pid).resident / MIB,
        "haproxy_memory": memory(worker).resident / MIB,
    }


def _measure_new_server(site: Site, rest_cpu: float) -> float:
    """Return the median CPU milliseconds of one new server, beyond what the same time at rest would cost.

    The median leaves out a periodic task that happens to run meanwhile.
    """
    costs = []
    for spare in range(SPARE_HOSTS):
        started, used = time.monotonic(), cpu_with_children(site.pid)
        site.add_server(spare)
        time.sleep(AFTERMATH_SECONDS)
        costs.append((cpu_with_children(site.pid) - used) * 1000 - rest_cpu * (time.monotonic() - started))
    return median(costs)


def measure_routes(folder: Path, count: int) -> Figures:
    """Return HAProxy's CPU time for a request that matches the last of `count` routes."""
    hosts = [f"site-{number:04}.example.com" for number in range(count)]
    site = Site(folder, 10, hosts)
    site.announce_all()
    worker = site.worker_pid()
    connections = [socket.create_connection((BALANCER.host, PROXY_PORT), TIMEOUT) for _ in range(CONNECTIONS)]
    costs = []
    for _ in range(REQUEST_ROUNDS):
        used = cpu_seconds(worker)
        for _ in range(REQUESTS_PER_CONNECTION):
            _request_on_each(connections, hosts[-1])
        costs.append((cpu_seconds(worker) - used) / (CONNECTIONS * REQUESTS_PER_CONNECTION))
    return {"request_cpu": median(costs) * 1e6}


def _request_on_each(connections: list[socket.socket], host: str) -> None:
    for connection in connections:
        connection.sendall(f"GET /a/b HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
    for connection in connections:
        response = b""
        while not response.endswith(RESPONSE_BODY):
            chunk = connection.recv(4096)
            response += chunk
            if not chunk or not response.startswith(b"HTTP/1.1 200"):
                raise ConnectionError(f"unexpected response for {host}: {response!r}")


def main(kind: str, size: str, *arguments: str) -> None:
    """Run the trial. When this process exits, the kernel kills all other processes in its PID namespace."""
    if os.getpid() != 1:
        sys.exit("a trial needs its own namespaces: run 'python -m benchmarks.growth'")
    raise_loopback()
    measure = {
        "servers": measure_servers,
        "routes": measure_routes,
        "costs": measure_costs,
        "stalls": measure_stalls,
        "balancer": measure_balancer,
    }[kind]
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        figures = measure(Path(folder), int(size), *arguments)
    print(json.dumps({name: round(value, 2) for name, value in figures.items()}))


if __name__ == "__main__":
    main(*sys.argv[1:])
