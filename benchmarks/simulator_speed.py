"""Measures the simulator's speed, in simulated seconds per CPU second, and its memory use.

There are three experiments, each in its own process:

- calm: a converged cluster of 1,000 nodes in which one member crashes.
- storm: 1,000 nodes join through three seeds at nearly the same time.
- joining: 128 nodes join and then keep running.

The benchmark measures CPU time instead of wall time, so that other load on the machine matters less. With
`--profile` it shows the time spent in each module instead.
"""

from __future__ import annotations

import argparse
import cProfile
import json
import pstats
import resource
import subprocess
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from gossip.sim.actions import Crash
from gossip.sim.invariants.convergence import ConvergenceCheck
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario
from gossip.sim.trace import Trace

if TYPE_CHECKING:
    from collections.abc import Callable

STORM_DEADLINE = 600.0
"""Simulated seconds after which a join storm that has not converged is aborted."""
TIMEOUT = 3600.0
"""Time limit for one experiment, in wall-clock seconds."""
TOP_MODULES = 12


class Figures(NamedTuple):
    """The measurements of one run. All times are in seconds."""

    setup: float  # CPU time spent before the measurement began
    virtual: float
    cpu: float
    packets: int
    parts: int  # messages that nodes received
    peak_mib: float
    note: str = ""


class CountingTrace(Trace):
    """A trace that also counts the messages that nodes receive."""

    def __init__(self) -> None:
        super().__init__()
        self.messages = 0

    def packet(self, now: float, sender: int, target: int, parts: int) -> None:
        """Count the packet's messages, and record it as usual."""
        self.messages += parts
        super().packet(now, sender, target, parts)


def _counted(trial: ScenarioRun) -> CountingTrace:
    trace = CountingTrace()
    trial.cluster.trace = trial.cluster.driver.trace = trace
    return trace


def calm(nodes: int) -> Figures:
    """Simulate 60 s of a converged cluster with the LAN profile and one crash."""
    scenario = Scenario(
        seed=1, nodes=nodes, start="agreed", duration=60.0, acts=(Crash(at=10.0, node="n17"),)
    )
    return _run(scenario, 60.0)


def joining(nodes: int) -> Figures:
    """Simulate the first 60 s of a cluster whose nodes all join through three seeds within one second."""
    return _run(Scenario(seed=1, nodes=nodes, seeds=3, spread=1.0, duration=60.0), 60.0)


def storm(nodes: int) -> Figures:
    """Simulate nodes that join through three seeds within ten seconds, until all views have converged."""
    scenario = Scenario(seed=1, nodes=nodes, seeds=3, spread=10.0)
    trial = ScenarioRun(scenario, checks=False)
    counter = _counted(trial)
    start = time.process_time()
    trial.start()
    cluster = trial.cluster
    convergence = ConvergenceCheck(cluster, scenario.names)
    cluster.observers.append(convergence)
    while not convergence.holds():
        if cluster.now >= STORM_DEADLINE:
            sys.exit(f"simulator_speed: no agreement after {STORM_DEADLINE:g} s: {convergence.missing(3)}")
        trial.advance(cluster.now + 1.0)
    cpu, agreed, parts = time.process_time() - start, cluster.now, counter.messages
    while convergence.missing(1):
        trial.advance(cluster.now + 5.0)
    drained = time.process_time() - start
    spent = f"{drained:.0f} CPU s and {counter.messages:,} messages"
    note = f"nothing left to tell at {cluster.now:g} s, after {spent}"
    return Figures(0.0, agreed, cpu, cluster.driver.packets, parts, _peak_mib(), note)


EXPERIMENTS: dict[str, tuple[str, Callable[[int], Figures], int]] = {
    "calm": ("agreed views, one crash, 60 s", calm, 1000),
    "joining": ("join storm within 1 s and what follows, 60 s", joining, 128),
    "storm": ("join storm within 10 s through 3 seeds, until all agree", storm, 1000),
}


def _run(scenario: Scenario, until: float) -> Figures:
    start = time.process_time()
    trial = ScenarioRun(scenario, checks=False)
    counter = _counted(trial)
    trial.start()
    for act in scenario.acts:
        trial.cluster.schedule.at(act.at, partial(trial.perform, act))
    setup = time.process_time() - start
    trial.advance(until)
    cpu = time.process_time() - start - setup
    return Figures(setup, until, cpu, trial.cluster.driver.packets, counter.messages, _peak_mib())


def _peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def _run_in_subprocess(name: str, nodes: int) -> Figures:
    """Run one experiment in a separate process, so that its peak memory can be measured in isolation."""
    command = [sys.executable, "-m", "benchmarks.simulator_speed", "--only", name, "--nodes", str(nodes)]
    done = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=TIMEOUT)
    return Figures(*json.loads(done.stdout))


def _table() -> None:
    print("| experiment | nodes | virtual s | CPU s | x real time | packets | messages | peak MiB |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|")
    notes = []
    for name, (title, _, nodes) in EXPERIMENTS.items():
        f = _run_in_subprocess(name, nodes)
        print(
            f"| {title} | {nodes} | {f.virtual:g} | {f.cpu:.1f} | {f.virtual / f.cpu:.1f} "
            f"| {f.packets:,} | {f.parts:,} | {f.peak_mib:.0f} |",
            flush=True,
        )
        if f.note:
            notes.append(f"{title}: {f.note}")
        if f.setup > 1.0:
            notes.append(f"{title}: setting up {nodes} converged nodes took {f.setup:.1f} CPU s")
    print("\n" + "\n".join(notes))


def _profile(name: str, nodes: int) -> None:
    """Print the share of the time that is spent in each module's own code."""
    profile = cProfile.Profile()
    profile.runcall(EXPERIMENTS[name][1], nodes)
    shares: Counter[str] = Counter()
    for (path, _, function), row in pstats.Stats(profile).stats.items():  # type: ignore[attr-defined]
        own = row[2]
        built_in = "built-in: " + function if path == "~" else ""
        shares[built_in or "/".join(Path(path).with_suffix("").parts[-2:])] += own
    total = sum(shares.values())
    print(f"{name}, {nodes} nodes: own time by module, under the profiler")
    for module, own in shares.most_common(TOP_MODULES):
        print(f"{own / total:6.1%}  {module}")


def main() -> None:
    """Print the table, or one experiment's figures or profile."""
    parser = argparse.ArgumentParser(prog="simulator_speed", description=__doc__)
    parser.add_argument("--only", choices=EXPERIMENTS, help="run one experiment and print JSON")
    parser.add_argument("--profile", choices=EXPERIMENTS, help="profile one experiment by module")
    parser.add_argument("--nodes", type=int, help="override the number of nodes")
    options = parser.parse_args()
    name = options.only or options.profile
    if name is None:
        _table()
    elif options.profile:
        _profile(name, options.nodes or EXPERIMENTS[name][2])
    else:
        print(json.dumps(EXPERIMENTS[name][1](options.nodes or EXPERIMENTS[name][2])))


if __name__ == "__main__":
    main()
