"""Times ``gossip deploy -- true`` against ``gossip members``, on a cluster of loopback addresses.

``gossip members`` is the floor: it starts the same program and sends one request to the local agent.
The cluster runs in a child process with its own network and PID namespaces, so nothing outlives it.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from benchmarks.balancer.report import OURS, Figure, Sample
from benchmarks.comparison import contender
from benchmarks.comparison.cluster import Cluster, TrialFailedError
from benchmarks.comparison.figures import WHOLE_MILLISECONDS
from benchmarks.comparison.namespace import isolating_command, raise_loopback
from tests.support.urls import urlopen
from tests.support.waiting import NotReadyError, eventually

MEMBERS = 10
"""The number of members with a service."""
DEPLOYS = 10
"""Deploys per run, each on another member."""
BALANCER = "127.9.2.1"
BALANCER_PORT = 8080
SERVICE_PORT = 8000
SETTLE = 2.0
"""Seconds to wait for the broadcasts of the cluster's start to end."""
DELAY = (0.25, 0.75)
"""The range of the random delay before each command, in seconds.

It spans one health check interval. A deploy ends with a check, so a narrower range would start every deploy
at about the same point of that interval.
"""
TIMEOUT = 180.0
FLOOR = "`gossip members`"
WALL_TIME = Figure("`gossip deploy -- true`, wall time", WHOLE_MILLISECONDS)
APPLICATION = f"""\
defaults
    mode http
    timeout client 30s
frontend application
    bind :{SERVICE_PORT}
    http-request return status 200 content-type text/plain lf-string %[dst]
"""
"""An HAProxy configuration that stands for the services of all members. It responds with their address."""


def measure() -> list[Sample]:
    """Return the wall times of both commands.

    Raises:
        TrialFailedError: the cluster did not start, or a command failed.
    """
    if not (isolate := isolating_command()):
        raise TrialFailedError("cannot create network namespaces: run as root")
    with TemporaryDirectory() as directory:
        command = [*isolate, sys.executable, "-m", __name__, directory]
        done = subprocess.run(
            command, stdout=subprocess.PIPE, env=contender.environment(), timeout=TIMEOUT, check=False
        )
    if done.returncode:
        raise TrialFailedError(f"the cluster's process exited with code {done.returncode}")
    return [Sample(WALL_TIME, name, seconds) for name, seconds in json.loads(done.stdout)]


def _time_commands(directory: Path) -> Iterator[tuple[str, float]]:
    """Start the cluster, and yield the contender and the seconds of each command."""
    rng = Random()
    with Cluster(contender.OURS, MEMBERS) as cluster:
        _start(cluster, directory)
        for agent in cluster.agents[:DEPLOYS]:
            deploy = [contender.OURS.program, "deploy", f"--rpc-addr={agent.host}:7373", "--", "true"]
            for name, command in ((OURS, deploy), (FLOOR, contender.OURS.members(agent.host))):
                time.sleep(rng.uniform(*DELAY))
                began = time.monotonic()
                done = subprocess.run(command, capture_output=True, text=True, check=False)
                if done.returncode:
                    raise TrialFailedError(f"{' '.join(command)} failed:\n{done.stderr}")
                yield name, time.monotonic() - began


def _start(cluster: Cluster, directory: Path) -> None:
    """Start the members, their services and the load balancer, and wait until every member gets requests."""
    application = directory / "application.cfg"
    application.write_text(APPLICATION)
    subprocess.Popen(["haproxy", "-q", "-db", "-f", application], stdout=subprocess.DEVNULL)
    cluster.start()
    for agent in cluster.agents:
        with agent.connect() as client:
            client.change_tags({"svc.web": str(SERVICE_PORT)})
    flags = {
        "node": "lb",
        "bind": BALANCER,
        "rpc-addr": f"{BALANCER}:7373",
        "retry-join": cluster.agents[0].host,
        "listen": f"{BALANCER}:{BALANCER_PORT}",
        "config-path": directory / "haproxy.cfg",
        "master-socket": directory / "master.sock",
        "admin-socket": directory / "admin.sock",
    }
    log = directory / "lb.log"
    with log.open("w") as output:
        command = [sys.executable, "-m", "lb", "run", "--start-haproxy"]
        command += [f"--{flag}={value}" for flag, value in flags.items()]
        subprocess.Popen(command, stdout=output, stderr=output)
    hosts = {agent.host for agent in cluster.agents}
    eventually(
        lambda: {_serving_host() for _ in hosts} == hosts,
        what=lambda: f"all members get requests\n{log.read_text()}",
    )
    cluster.until(
        "the load balancer joins", lambda agent: agent.log.since("lb", contender.ALIVE), limit=TIMEOUT
    )
    time.sleep(SETTLE)


def _serving_host() -> str:
    """Send a request through the load balancer, and return the address of the member that responded."""
    try:
        with urlopen(f"http://{BALANCER}:{BALANCER_PORT}/", timeout=TIMEOUT) as response:
            return str(response.read().decode())
    except OSError as error:
        raise NotReadyError from error


if __name__ == "__main__":
    raise_loopback()
    print(json.dumps(list(_time_commands(Path(sys.argv[1])))))
