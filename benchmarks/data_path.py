"""``python -m benchmarks.data_path``: measure HAProxy's CPU time per request with the generated haproxy.cfg.

The peer is a minimal file with ``option forwardfor``. Each file runs in its own HAProxy, and all of them
proxy to an HAProxy that responds at once. In each round, h2load sends keep-alive GETs to one proxy after the
other. A ratio is taken within a round, because the machine's speed drifts between rounds.
"""

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles
from tempfile import NamedTemporaryFile, TemporaryDirectory

from benchmarks.comparison.proc import cpu_seconds
from lb.haproxy.backend.waiting.script import with_installed_script
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.variables import HostFacts
from lb.policy.plan import Backend, Plan, Server
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import accepts_connections, eventually

PEER = "minimal, with `option forwardfor`"
SERVERS = 3
CONNECTIONS = 16
RUN_TIMEOUT = 120.0
PROXY_CORE, LOAD_CORE = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))
RETRY_ON = "retry-on conn-failure empty-response"
FILE_HEADER, PAGE_HEADER = "Cookie: gossip_page=web-1", "Accept: text/html"
DEFAULTS = "defaults\n mode http\n timeout connect 4s\n timeout client 50s\n timeout server 50s\n"


def minimal_file(port: int, origin: int, *defaults_lines: str) -> str:
    """Return the least that an operator would write to balance requests, plus `defaults_lines`."""
    lines = (
        *("option forwardfor", *defaults_lines),
        *("frontend http", f"bind {HOST}:{port}", "default_backend web"),
        *("backend web", "balance roundrobin"),
        *(f"server web-{number} {HOST}:{origin} check" for number in range(SERVERS)),
    )
    return DEFAULTS + "\n".join(lines) + "\n"


def generated_file(
    port: int, origin: int, folder: Path, wait_for_server: str = "", page_cookie: str = ""
) -> str:
    """Return the file that gossip-lb generates with default settings. Its sockets are in `folder`."""
    config = RenderConfig(
        frontends=(Frontend(binds=(f"{HOST}:{port}",)),),
        wait_for_server=wait_for_server,
        page_cookie=page_cookie,
        directory=str(folder),
        admin_socket=str(folder / f"{port}.sock"),
        state_file=os.devnull,
        stats_bind=None,
    )
    servers = tuple(Server(f"web-{n}", f"web-{n}", "web", HOST, origin, 100, n + 1) for n in range(SERVERS))
    renderer = Renderer(config, host=HostFacts(has_lua=True))
    return with_installed_script(renderer.render(Plan((Backend("web", servers),)))).decode()


def origin_file(port: int) -> str:
    """Return the file of the HAProxy that plays the web servers."""
    return f"{DEFAULTS}frontend origin\n bind {HOST}:{port}\n http-request return status 200\n"


def files_for(origin: int, folder: Path) -> dict[str, Callable[[int], str]]:
    """Return the measured files by their names. Each function takes the port on which its file listens."""
    return {
        PEER: lambda port: minimal_file(port, origin),
        "minimal, with our `retry-on`": lambda port: minimal_file(port, origin, RETRY_ON),
        "generated": lambda port: generated_file(port, origin, folder),
        "generated, with `wait_for_server`": lambda port: generated_file(port, origin, folder, "30s"),
        "generated, with `page_cookie` too": lambda port: generated_file(
            port, origin, folder, "30s", "gossip_page"
        ),
    }


def start_haproxy(stack: ExitStack, content: str, port: int, core: int) -> int:
    """Run HAProxy on one core until `stack` is closed. Return its process ID once `port` is open."""
    file = stack.enter_context(NamedTemporaryFile("w"))  # noqa: SIM115 - `stack` closes the file
    file.write(content)
    file.flush()
    command = [*on_core(core), "haproxy", "-q", "-db", "-f", file.name]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    eventually(lambda: accepts_connections(HOST, port), what=f"HAProxy to listen on port {port}")
    return process.pid


def on_core(core: int) -> tuple[str, ...]:
    """Return the command prefix that pins a program to `core`."""
    return "taskset", "--cpu-list", str(core)


def microseconds_per_request(pid: int, port: int, requests: int, header: str) -> float:
    """Send `requests` to `port`, and return the CPU time that the process `pid` needs for each."""
    load = ["h2load", "--h1", "-n", str(requests), "-c", str(CONNECTIONS), f"http://{HOST}:{port}/"]
    load += ["-H", header]
    before = cpu_seconds(pid)
    output = subprocess.check_output([*on_core(LOAD_CORE), *load], text=True, timeout=RUN_TIMEOUT)
    used = cpu_seconds(pid) - before
    if f"status codes: {requests} 2xx" not in output:
        raise RuntimeError(f"some requests to port {port} failed:\n{output}")
    return 1e6 * used / requests


def measure(folder: Path, rounds: int, requests: int, header: str = FILE_HEADER) -> dict[str, list[float]]:
    """Return the microseconds per request in each round, by the name of the file."""
    origin = free_port()
    with ExitStack() as stack:
        start_haproxy(stack, origin_file(origin), origin, LOAD_CORE)
        proxies = {}
        for name, file_for in files_for(origin, folder).items():
            port = free_port()
            proxies[name] = start_haproxy(stack, file_for(port), port, PROXY_CORE), port
        samples: dict[str, list[float]] = {name: [] for name in proxies}
        for _ in range(1 + rounds):
            for name, (pid, port) in proxies.items():
                samples[name].append(microseconds_per_request(pid, port, requests, header))
    return {name: values[1:] for name, values in samples.items()}  # the first round warms up


def report(samples: Mapping[str, list[float]]) -> str:
    """Return a Markdown table of the medians, with the quartiles of each ratio to the peer."""
    rows = ["| haproxy.cfg | µs per request | ratio | quartiles |", "|---|--:|--:|--:|"]
    for name, values in samples.items():
        low, middle, high = quantiles(own / peer for own, peer in zip(values, samples[PEER], strict=True))
        rows.append(f"| {name} | {median(values):.1f} | {middle:.2f} | {low:.2f} to {high:.2f} |")
    return "\n".join(rows)


def main(arguments: list[str]) -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.data_path", description=__doc__)
    parser.add_argument("--rounds", type=int, default=100, help="at least 2 [default: %(default)s]")
    parser.add_argument("--requests", type=int, default=10_000, help="in each run [default: %(default)s]")
    parser.add_argument("--pages", action="store_true", help="request pages instead of a page's files")
    options = parser.parse_args(arguments)
    if options.rounds < 2 or options.requests < CONNECTIONS:
        parser.error(f"give at least 2 rounds and {CONNECTIONS} requests")
    for program in ("haproxy", "h2load"):
        if shutil.which(program) is None:
            parser.error(f"{program} is not on the PATH: run `make bench-data-path`, which fetches it")
    header = PAGE_HEADER if options.pages else FILE_HEADER
    with TemporaryDirectory() as folder:
        print(report(measure(Path(folder), options.rounds, options.requests, header)))


if __name__ == "__main__":
    main(sys.argv[1:])
