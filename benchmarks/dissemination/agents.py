"""Measures how long leaves and tag changes take to reach all members in clusters of eight real agents.

    python -m benchmarks.dissemination.agents                # 100 of each, for gossip and Serf: 7 minutes
    python -m benchmarks.dissemination.agents --acts 4       # a quick check

Each cluster has its own network namespace, so that all clusters can run at the same time under the same load.
This needs `serf` on the PATH, and permission to create namespaces.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from random import Random

from benchmarks.comparison.cluster import Cluster, TrialFailedError
from benchmarks.comparison.contender import LEFT, OURS, SERF, UPDATED, Contender, environment
from benchmarks.comparison.namespace import isolating_command, raise_loopback
from benchmarks.papers.confidence import proportion, quantile
from benchmarks.papers.table import markdown
from gossip.errors import GossipError

CONTENDERS = {"ours": OURS, "serf": SERF}

SIZE = 8
ACTS = 100
CLUSTERS = 2
"""Number of clusters per program. The changes are divided among them."""
PROPAGATION_TIMEOUT = 100.0
"""Timeout in seconds for a change to reach all agents. It allows for a push/pull if gossip misses one."""
MISSED_AFTER = 3.0
"""If a change takes longer than this many seconds to reach all agents, gossip missed one of them."""
PAUSE = (1.0, 2.0)
"""Range of the random delay between two changes, in seconds. It lets the earlier broadcast die down."""
TIME_LIMIT = 560.0
"""Seconds after which a cluster starts no further changes."""
GRACE = 120.0
STARTS_PER_SECOND = 4

Times = dict[str, list[float]]


def run_cluster(contender: Contender, acts: int) -> Times:
    """Alternate tag changes and leaves in one cluster. Return how long each took to reach all members."""
    found: Times = {"tag change": [], "leave": []}
    end = time.monotonic() + TIME_LIMIT
    rng = Random()
    with Cluster(contender, SIZE) as cluster:
        cluster.start(STARTS_PER_SECOND)
        cluster.until("the start", cluster.sees_all, PROPAGATION_TIMEOUT)
        for number in range(acts):
            if time.monotonic() > end:
                break
            time.sleep(rng.uniform(*PAUSE))
            changer = rng.choice(cluster.agents)
            with changer.connect() as client:
                began = time.monotonic()
                client.change_tags({"release": str(number)})
            found["tag change"].append(
                cluster.propagation_time(changer.name, UPDATED, began, PROPAGATION_TIMEOUT)
            )
            time.sleep(rng.uniform(*PAUSE))
            leaving = rng.choice(cluster.agents[1:])  # the first agent is the seed, so it never leaves
            with leaving.connect() as client:
                began = time.monotonic()
                client.leave()
            found["leave"].append(cluster.propagation_time(leaving.name, LEFT, began, PROPAGATION_TIMEOUT))
            cluster.restart(leaving)
            cluster.until("the return", cluster.sees_all, PROPAGATION_TIMEOUT)
    return found


def measure(acts: int, isolate: Sequence[str]) -> dict[str, Times]:
    """Run all clusters concurrently. A cluster that fails prints an error and contributes no samples."""
    children = []
    for name in CONTENDERS:
        for number in range(CLUSTERS):
            share = acts // CLUSTERS + (number < acts % CLUSTERS)
            command = [*isolate, sys.executable, "-m", "benchmarks.dissemination.agents"]
            command += [f"--acts={share}", f"--cluster-of={name}"]
            child = subprocess.Popen(command, stdout=subprocess.PIPE, env=environment())
            children.append((name, child))
    found: dict[str, Times] = {name: {"tag change": [], "leave": []} for name in CONTENDERS}
    deadline = time.monotonic() + TIME_LIMIT + GRACE
    try:
        for name, child in children:
            output, _ = child.communicate(timeout=max(1.0, deadline - time.monotonic()))
            if child.returncode == 0:
                for act, times in json.loads(output).items():
                    found[name][act] += times
    finally:
        for _, child in children:
            child.kill()  # this also kills all its agents
            child.wait(GRACE)
    return found


def table(found: dict[str, Times]) -> str:
    """Return a table with a row per program and kind of change."""
    rows = []
    for name, acts in found.items():
        for act, times in acts.items():
            if not times:
                rows.append((name, act, 0, "-", "-", "-", "-"))
                continue
            late = proportion(sum(at > MISSED_AFTER for at in times), len(times)).scaled(100.0)
            ordered = sorted(times)
            middle, high = quantile(ordered, 0.5), quantile(ordered, 0.95)
            slowest = ", ".join(f"{at:.1f}" for at in ordered[-3:])
            rows.append((name, act, len(times), f"{middle:.2f}", f"{high:.2f}", slowest, late.text(1)))
    head = (
        "agents",
        "act",
        "acts",
        "last knows, median s",
        "95 %",
        "three slowest",
        f"over {MISSED_AFTER:g} s, %",
    )
    return markdown(head, rows)


def main(arguments: Sequence[str]) -> int:
    """Print the table. Return 0 on success and 1 if a cluster failed. Exit with 2 if nothing can run."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.dissemination.agents", description="real agents"
    )
    parser.add_argument("--acts", type=int, default=ACTS, help=f"leaves and tag changes per program [{ACTS}]")
    parser.add_argument("--cluster-of", choices=CONTENDERS, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.cluster_of:
        raise_loopback()
        try:
            print(json.dumps(run_cluster(CONTENDERS[options.cluster_of], options.acts)))
        except (TrialFailedError, GossipError) as error:
            print(f"cluster of {options.cluster_of} failed: {error}", file=sys.stderr)
            return 1
        return 0
    isolate = isolating_command()
    if shutil.which("serf") is None or not isolate:
        parser.error("this needs serf (Debian: apt-get install serf) and network namespaces (run as root)")
    found = measure(options.acts, isolate)
    print(table(found))
    print("slowest of each act, in order:", json.dumps(found), file=sys.stderr)
    return 0 if all(len(times) == options.acts for acts in found.values() for times in acts.values()) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
