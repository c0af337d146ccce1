"""``python -m benchmarks.growth``: measure gossip-lb up to 10,000 servers, and an agent up to 10,000 members.

Name the numbers of some kinds of trials to run only those kinds. This needs `haproxy`, `serf` and `iptables`
on the PATH, the Git history, and permission to create network namespaces.
"""

import argparse
import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import cached_property, partial
from multiprocessing.pool import ThreadPool

from benchmarks import release
from benchmarks.comparison import contender
from benchmarks.comparison.namespace import isolating_command
from benchmarks.growth.crowd import MAX_MEMBERS
from benchmarks.growth.crowd_report import OURS, SERF, crowd_report
from benchmarks.growth.report import Figures, report
from benchmarks.growth.site import MAX_SERVERS
from gossip.errors import ConfigError
from tests.support.paths import ROOT
from tests.support.releases import LAST_VERSION

TRIAL_TIMEOUT = 600.0
"""Seconds after which a trial is killed. The largest trial takes about a minute on an idle machine."""
KINDS = {
    "sizes": ("servers on up to 200 hosts", "10,100,1000,5000,10000"),
    "routes": ("routes", "10,1000"),
    "members": ("members around one agent", "500,1000,5000,10000"),
    "hosts": ("members with one server each, behind gossip-lb", "900"),
}
"""For each flag, what its numbers count, and the numbers of a full run."""


class Benchmark:
    """Runs the trials that `options` select, and collects their figures."""

    def __init__(self, options: argparse.Namespace) -> None:
        """Raise `ConfigError` if this machine cannot run trials."""
        self._isolate = isolating_command()
        if not self._isolate:
            raise ConfigError("cannot create network namespaces: run as root")
        self._options = options
        self.results: dict[str, dict] = {kind: defaultdict(list) for kind in KINDS}
        self.has_failure = False

    def run_once(self) -> None:
        """Run each trial once."""
        for size in self._options.sizes:
            self._keep("sizes", size, self._run_trial("servers", size))
        for count in self._options.routes:
            self._keep("routes", count, self._run_trial("routes", count))
        for size in self._options.members:
            programs = {**self._versions, SERF: contender.SERF.program}
            # The agents mostly wait. Side by side, they also see the same drift of the machine's speed.
            with ThreadPool(len(programs)) as pool:
                measured = pool.map(partial(self._measure_agent, size), programs.values())
            for name, figures in zip(programs, measured, strict=True):
                self._keep("members", (size, name), figures)
        for size in self._options.hosts:
            for name, program in self._versions.items():
                self._keep("hosts", (size, name), self._run_trial("balancer", size, program))

    @cached_property
    def _versions(self) -> Mapping[str, str]:
        released = release.install(ROOT / "build" / "growth-release")
        return {OURS: contender.OURS.program, LAST_VERSION: str(released)}

    def _measure_agent(self, size: int, program: str) -> Figures | None:
        arguments = (size, program, "features" if self._options.features else "")
        costs, stalls = self._run_trial("costs", *arguments), self._run_trial("stalls", *arguments)
        return {**costs, **stalls} if costs and stalls else None

    def _keep(self, kind: str, key: object, figures: Figures | None) -> None:
        print(f"--{kind} {key}: {figures or 'failed'}", file=sys.stderr, flush=True)
        if figures is None:
            self.has_failure = True
        else:
            self.results[kind][key].append(figures)

    def _run_trial(self, *arguments: object) -> Figures | None:
        """Run one trial in its own namespaces. Return None if it fails."""
        command = [*self._isolate, sys.executable, "-m", "benchmarks.growth.trial", *map(str, arguments)]
        environment = contender.environment()
        try:
            output = subprocess.check_output(command, cwd=ROOT, env=environment, timeout=TRIAL_TIMEOUT)
        except subprocess.SubprocessError:
            return None
        return json.loads(output)


def main(arguments: Sequence[str]) -> int:
    """Run the trials, print the tables as Markdown, and return the exit code."""
    options = _parse(arguments)
    try:
        benchmark = Benchmark(options)
        for _ in range(options.runs):
            benchmark.run_once()
    except ConfigError as error:
        print(error, file=sys.stderr)
        return 2
    print(report(benchmark.results["sizes"], benchmark.results["routes"]))
    print(crowd_report(benchmark.results["members"], benchmark.results["hosts"]))
    return 1 if benchmark.has_failure else 0


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.growth", description=__doc__)
    for kind, (what, full) in KINDS.items():
        parser.add_argument(f"--{kind}", type=_numbers, help=f"numbers of {what} [{full}]")
    features = "give the agent of --members encryption, a snapshot, an event handler and a subscriber"
    parser.add_argument("--features", action="store_true", help=features)
    parser.add_argument("--runs", type=int, default=3, help="trials for each number [%(default)s]")
    options = parser.parse_args(arguments)
    is_selection = any(getattr(options, kind) for kind in KINDS)
    for kind, (_, full) in KINDS.items():
        if getattr(options, kind) is None:
            setattr(options, kind, [] if is_selection else _numbers(full))
    if any(size % 10 or not 10 <= size <= MAX_SERVERS for size in options.sizes):
        parser.error(f"--sizes must be multiples of 10, from 10 to {MAX_SERVERS}")
    if any(not 3 <= size <= MAX_MEMBERS for size in (*options.members, *options.hosts)):
        parser.error(f"--members and --hosts must be from 3 to {MAX_MEMBERS}")
    return options


def _numbers(text: str) -> list[int]:
    return [int(word) for word in text.split(",") if word]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
