"""Injects faults that a Serf cluster never recovers from, using real sockets in a private network namespace.

Run it as `unshare --net --mount python -m tests.integration.serf_interop.healing SCENARIO FOLDER`. It prints
one line of JSON with the number of seconds from the end of the fault until all agents agree again.

Timeouts are scaled down: the agents use the `local` profile, retry every second, and reap members after a few
seconds instead of a day. Hosts are simulated by addresses on the loopback interface, a partition by iptables
rules, and DNS by a file that is bind-mounted over /etc/hosts.
"""

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import product
from pathlib import Path

from tests.support.agents import OURS, Agent, Agents, agents
from tests.support.waiting import eventually

SEEDS = ("seed-1.cluster", "seed-2.cluster")
NAMES = ("n1", "n2", "n3", "n4", "n5", "n6")
BOUND = 60.0
"""Seconds to wait for agreement before giving up. The tests assert a shorter time."""
REAP_TIMEOUT = 90.0
"""Seconds to wait for members to be reaped. This covers failure detection and `reconnect_timeout`."""
GROUPS = range(7001, 7001 + len(NAMES))
"""One group ID per agent. iptables matches on these, because TCP connections may use any source address."""
OPTIONS = (
    "--profile=local",
    "--retry-interval=1s",
    "--reconnect-interval=1s",
    "--reconnect-timeout=5s",
    "--tombstone-timeout=5s",
    *(f"--retry-join={seed}" for seed in SEEDS),
)


def run(*command: str) -> None:
    """Run a command that must succeed."""
    subprocess.run(command, check=True, capture_output=True)


class Hosts:
    """Manages the loopback addresses, the seeds' host names and the iptables rules."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "hosts"
        self._file.touch()
        run("mount", "--make-rprivate", "/")
        run("mount", "--bind", str(self._file), "/etc/hosts")
        run("ip", "link", "set", "lo", "up")

    def add(self, address: str) -> None:
        run("ip", "address", "add", f"{address}/32", "dev", "lo")

    def name_seeds(self, addresses: Sequence[str]) -> None:
        """Make the seeds' names resolve to `addresses`.

        The file is bind-mounted, so it is rewritten in place.
        """
        lines = (f"{address} {name}\n" for address, name in zip(addresses, SEEDS, strict=False))
        self._file.write_text("".join(lines))

    def cut(self, one: Mapping[int, str], other: Mapping[int, str]) -> None:
        """Block all traffic between two sides. Each side maps group IDs to addresses."""
        for here, there in ((one, other), (other, one)):
            for group, address in product(here, there.values()):
                rule = ("-m", "owner", "--gid-owner", str(group), "-d", address, "-j", "DROP")
                run("iptables", "-A", "OUTPUT", *rule)

    def heal(self) -> None:
        """Remove the partition."""
        run("iptables", "-F", "OUTPUT")


class PartitionedCluster:
    """Six agents that know two seeds by name."""

    def __init__(self, cluster: Agents, hosts: Hosts, *, grouped: bool) -> None:
        """Start the agents.

        Pass `grouped` if iptables must tell them apart. Each agent then runs with its own group ID, and is
        started as a new program instead of being forked.
        """
        self._cluster = cluster
        self.hosts = hosts
        self._grouped = grouped
        self._taken = 0
        addresses = [self._next_address() for _ in NAMES]
        hosts.name_seeds(addresses)
        self.agents = {name: self._start(name, at) for name, at in zip(NAMES, addresses, strict=True)}
        self.wait("all to meet")

    def restart(self, name: str, *, address: str = "") -> None:
        """Start `name` again, at a new address unless one is given."""
        self.agents[name] = self._start(name, address or self._next_address())

    def kill(self, names: Sequence[str]) -> None:
        for name in names:
            self.agents[name].signal(signal.SIGKILL)
            self.agents[name].wait(10)

    def wait(self, what: str) -> float:
        """Wait until every agent lists all six members as alive at their current addresses."""
        return eventually(self._agree, BOUND, f"{what}: {self._views()}")

    def are_alone(self, names: Sequence[str]) -> bool:
        """Return whether the agents in `names` know each other and no other members."""
        return all(set(self.agents[name].members()) == set(names) for name in names)

    def addresses_of(self, names: Sequence[str]) -> list[str]:
        return [self.agents[name].host for name in names]

    @staticmethod
    def group(name: str) -> int:
        return GROUPS[NAMES.index(name)]

    def _agree(self) -> bool:
        expected = {(name, f"{agent.host}:7946", "alive") for name, agent in self.agents.items()}
        return all(view == expected for view in self._views().values())

    def _views(self) -> dict[str, set[tuple[str, str, str]]]:
        return {
            name: {(other, row.address, row.status) for other, row in agent.members().items()}
            for name, agent in self.agents.items()
        }

    def _start(self, name: str, address: str) -> Agent:
        group = ("setpriv", f"--regid={self.group(name)}", "--clear-groups") if self._grouped else ()
        program = (*group, *OURS)
        log_name = f"{name}-{self._taken}"
        return self._cluster.start(program, name, *OPTIONS, host=address, log_name=log_name)

    def _next_address(self) -> str:
        self._taken += 1
        address = f"10.99.0.{self._taken}"
        self.hosts.add(address)
        return address


def partition(site: PartitionedCluster) -> float:
    """Partition the cluster until each side has reaped the other, then heal the partition."""
    sides = (NAMES[:3], NAMES[3:])
    site.hosts.cut(*({site.group(name): site.agents[name].host for name in side} for side in sides))
    for side in sides:
        eventually(partial(site.are_alone, side), REAP_TIMEOUT, f"{side} to be alone")
    site.hosts.heal()
    return site.wait("both sides to meet again")


def seeds_move(site: PartitionedCluster) -> float:
    """Restart every seed at a new address, then restart a member that knew only the old addresses."""
    site.kill(NAMES[:2])
    for name in NAMES[:2]:
        site.restart(name)
    site.hosts.name_seeds(site.addresses_of(NAMES[:2]))
    site.kill(NAMES[5:])
    site.restart(NAMES[5], address=site.agents[NAMES[5]].host)
    return site.wait("all to follow the seeds")


def mass_restart(site: PartitionedCluster) -> float:
    """Kill all members at once, and restart them at the same addresses."""
    addresses = dict(zip(NAMES, site.addresses_of(NAMES), strict=True))
    site.kill(NAMES)
    for name, address in addresses.items():
        site.restart(name, address=address)
    return site.wait("all to return")


def member_moves(site: PartitionedCluster) -> float:
    """Kill a member, and immediately restart it at a different address."""
    site.kill(NAMES[4:5])
    site.restart(NAMES[4])
    return site.wait("all to hold the member alive at its new address")


SCENARIOS: dict[str, Callable[[PartitionedCluster], float]] = {
    "partition": partition,
    "seeds move": seeds_move,
    "mass restart": mass_restart,
    "member moves": member_moves,
}


def main(scenario: str, folder: Path) -> None:
    hosts = Hosts(folder)
    run_scenario = SCENARIOS[scenario]
    with agents(folder) as cluster:
        site = PartitionedCluster(cluster, hosts, grouped=run_scenario is partition)
        sys.stdout.write(json.dumps({"seconds": round(run_scenario(site), 2)}) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
