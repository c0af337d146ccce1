"""``python -m benchmarks.failing_hosts``: measure how requests are affected when many hosts fail at once.

This repeats the load balancer experiment of Suresh et al. (USENIX ATC 2018) with real programs: HAProxy,
gossip-lb, several agents and nginx. Everything runs in one network namespace.
"""

import argparse
import tempfile
from pathlib import Path

from tests.e2e.lb.host_failures import Case, FailingHosts, Fault, run_alone

SIZES = {50: 10, 100: 20}
"""Maps the number of hosts to the number of them that fail."""

AGENTS = 10
"""Number of hosts with real agents that detect failures. The other hosts' agents only respond to probes."""


def main() -> None:
    """Print a row for each fault and size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--faults", default="kill", help="comma-separated: kill, freeze, vanish [default: %(default)s]"
    )
    parser.add_argument("--hosts", default="50,100", help="[default: %(default)s]")
    parser.add_argument(
        "--rate", type=float, default=1000.0, help="requests per second [default: %(default)s]"
    )
    parser.add_argument("--after", type=float, default=60.0, help="seconds of load after the fault")
    parser.add_argument(
        "--victims",
        type=FailingHosts,
        choices=FailingHosts,
        default=FailingHosts.ANY,
        help="[default: %(default)s]",
    )
    parser.add_argument("--version", default="", help="the commit of an earlier gossip-lb")
    options = parser.parse_args()
    print("| fault | hosts | sent | failed | changes, reloads | p99.9 before | after | slowest |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|")
    for fault in map(Fault, options.faults.split(",")):
        for hosts in map(int, options.hosts.split(",")):
            failing = SIZES.get(hosts, max(1, hosts // 5))
            case = Case(
                fault=fault,
                hosts=hosts,
                failing=failing,
                rate=options.rate,
                delay="-",
                agents=AGENTS,
                before=options.after / 2,
                after=options.after,
                victims=options.victims,
                version=options.version,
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
