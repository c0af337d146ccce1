"""``python -m benchmarks.failing_hosts``: what requests notice when many hosts fail at once.

As in the load balancer experiment of Suresh et al. (USENIX ATC 2018), with real programs: HAProxy, gossip-lb,
some agents, and nginx. All of it runs in a network namespace.
"""

import argparse
import tempfile
from pathlib import Path

from tests.accept_lb.failing import Case, Fault, Victims, run_alone

SIZES = {50: 10, 100: 20}
"""Hosts, and how many of them fail."""

AGENTS = 10
"""Hosts with real agents, which look for failures; those of the others only answer."""


def main() -> None:
    """Print a row for each fault and size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", default="kill", help="of kill, freeze, vanish [default: %(default)s]")
    parser.add_argument("--hosts", default="50,100", help="[default: %(default)s]")
    parser.add_argument(
        "--rate", type=float, default=1000.0, help="requests per second [default: %(default)s]"
    )
    parser.add_argument("--after", type=float, default=60.0, help="seconds of load afterwards")
    parser.add_argument(
        "--victims", type=Victims, choices=Victims, default=Victims.ANY, help="[default: %(default)s]"
    )
    parser.add_argument("--version", default="", help="the commit of an earlier gossip-lb")
    chosen = parser.parse_args()
    print("| fault | hosts | sent | failed | changes, reloads | p99.9 before | after | slowest |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|")
    for fault in map(Fault, chosen.faults.split(",")):
        for hosts in map(int, chosen.hosts.split(",")):
            failing = SIZES.get(hosts, max(1, hosts // 5))
            case = Case(
                fault=fault,
                hosts=hosts,
                failing=failing,
                rate=chosen.rate,
                delay="-",
                agents=AGENTS,
                before=chosen.after / 2,
                after=chosen.after,
                victims=chosen.victims,
                version=chosen.version,
            )
            with tempfile.TemporaryDirectory() as folder:
                found = run_alone(case, Path(folder))
            before, after, slowest = (
                f"{1000 * found[key]:.1f} ms" for key in ("p99.9_before", "p99.9_after", "slowest")
            )
            requests = f"{found['sent']:,} | {found['failed']}"
            effects = f"{found['changes']}, {found['reloads']}"
            row = (f"{fault} | {failing} of {hosts}", requests, effects, before, after, slowest)
            print(f"| {' | '.join(row)} |", flush=True)


if __name__ == "__main__":
    main()
