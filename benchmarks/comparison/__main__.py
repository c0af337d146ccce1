"""Run each trial with our programs and with Serf, store the results, and publish them.

    python -m benchmarks.comparison                     # same as `make bench`
    python -m benchmarks.comparison --only crowd-2      # repeat one trial, and publish it with the others
    python -m benchmarks.comparison --kept              # publish the stored results without measuring
    python -m benchmarks.comparison --only haproxy --agents 8    # an experiment, which publishes nothing
    python -m benchmarks.comparison converge --agents 32         # a short run, beside the simulator

This needs `serf`, `haproxy`, `ip` and `iptables` on the PATH, and permission to create network namespaces.
"""

import argparse
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from functools import partial
from multiprocessing.pool import ThreadPool
from pathlib import Path
from types import FrameType

from benchmarks import release
from benchmarks.comparison import guard, page
from benchmarks.comparison.cluster import MAX_AGENTS, TrialFailedError
from benchmarks.comparison.contender import OURS, SERF, Contender
from benchmarks.comparison.figures import FIGURES
from benchmarks.comparison.namespace import isolating_command
from benchmarks.comparison.picture import picture
from benchmarks.comparison.plans import PLANS, Plan, select
from benchmarks.comparison.results import ROOT, Origin, Results, TrialResult
from benchmarks.comparison.scenarios import WAITING_SCENARIOS
from benchmarks.comparison.simulation_check import check_simulation
from benchmarks.comparison.trial import Trial
from gossip.errors import ConfigError

MINUTES = 45.0
TRIAL_LIMIT = 360.0
"""Seconds for one program in one trial, so that a hung trial leaves time for the others."""
MIN_AGENTS = 4
"""A suspicion needs other members to confirm it."""
SAMPLE_DIRECTORY = ROOT / "build"


class Run:
    """Runs trials within a time limit, and stores each result in `directory`."""

    def __init__(self, directory: Path, peer: Contender, minutes: float) -> None:
        """Raise `ConfigError` if this machine cannot run trials."""
        for program in (peer.program, "haproxy", "ip", "iptables"):
            if shutil.which(program) is None:
                raise ConfigError(f"{program} is not on the PATH ('make bench' provides Serf and HAProxy)")
        self._isolate = isolating_command()
        if not self._isolate:
            raise ConfigError("cannot create network namespaces: run as root")
        self._directory = directory
        self._peer = peer
        self._deadline = time.monotonic() + minutes * 60.0

    def measure(self, plan: Plan) -> list[str]:
        """Run all trials of `plan`, and return the names of those that failed."""
        origin = Origin.here()
        waiting = [name for name, trial in plan.items() if trial.scenario in WAITING_SCENARIOS]
        finished = {name: self._compare(name, plan[name], origin) for name in plan if name not in waiting}
        # The threads are daemons, so Ctrl-C does not wait for the trials.
        with ThreadPool(len(WAITING_SCENARIOS)) as pool:
            outcomes = pool.map(lambda name: self._compare(name, plan[name], origin), waiting, chunksize=1)
        finished.update(zip(waiting, outcomes, strict=True))
        return [name for name in plan if not finished[name]]

    def _compare(self, name: str, trial: Trial, origin: Origin) -> bool:
        """Run one trial with both programs, store the result, and return whether the result is usable."""
        result = TrialResult(name, origin, trial.agents)
        programs = [(name, trial, OURS, result.ours), (name, trial, self._peer, result.peer)]
        try:
            if trial.scenario == "converge":  # it mostly waits, so its two clusters run side by side
                with ThreadPool(len(programs)) as pool:
                    finished = pool.starmap(self._collect, programs)
            else:
                finished = [self._collect(*each) for each in programs]
            result.is_complete = all(finished)
            had_time = time.monotonic() < self._deadline
            result.lacks_only_serf = self._peer.is_serf and had_time and finished == [True, False]
        finally:
            result.store(self._directory)
        return result.is_complete or result.lacks_only_serf

    def _collect(
        self, name: str, trial: Trial, contender: Contender, samples: dict[str, list[float]]
    ) -> bool:
        """Add the samples of one program to `samples`, and return whether its trial finished."""
        began = time.monotonic()
        report = partial(print, f"{name}, {Path(contender.program).name}:", flush=True)
        limit = min(TRIAL_LIMIT, self._deadline - began)
        if limit <= 0:
            report("no time left")
            return False
        try:
            for figure, value in trial.run(contender, self._isolate, limit):
                samples.setdefault(figure, []).append(value)
        except TrialFailedError as error:
            report(error)
            return False
        report(f"took {time.monotonic() - began:.0f} s")
        return True


def stop_on_signals() -> None:
    """Make SIGTERM and Ctrl-C raise SystemExit, so that the cleanup code stops all child processes."""

    def stop(_number: int, _frame: FrameType | None) -> None:
        raise SystemExit("stopped")

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    """Return the options. Raise `ConfigError` if they are out of range or contradict each other."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.comparison", description="compare with Serf")
    parser.add_argument("plan", nargs="?", default="bench", choices=PLANS, help="a make target [bench]")
    parser.add_argument("--only", help=f"repeat only some trials, such as {','.join(PLANS['bench'])}")
    parser.add_argument("--kept", action="store_true", help="use the stored results, and measure nothing")
    parser.add_argument("--agents", type=int, help="experiment with another cluster size")
    parser.add_argument("--against", help="experiment with another `gossip` program in place of Serf")
    parser.add_argument("--minutes", type=float, default=MINUTES, help=f"the time limit [{MINUTES:g}]")
    options = parser.parse_args(arguments)
    options.is_experiment = options.agents is not None or options.against is not None
    if options.agents is not None and not MIN_AGENTS <= options.agents <= MAX_AGENTS:
        raise ConfigError(f"--agents must be from {MIN_AGENTS} to {MAX_AGENTS}, not {options.agents}")
    if not options.minutes > 0:
        raise ConfigError(f"--minutes must be more than 0, not {options.minutes:g}")
    return options


def compare(options: argparse.Namespace) -> list[str]:
    """Measure, print and publish as `options` say. Return a line for each problem."""
    plan = select(PLANS[options.plan], options.only.split(",") if options.only else (), options.agents)
    directory = _directory(options, plan)
    peer = _peer(options)
    failed: list[str] = []
    if not options.kept:
        run = Run(directory, peer, options.minutes)
        if options.is_experiment or not options.only:
            _set_aside(directory)
        failed = run.measure(plan)
    elif not directory.exists():
        raise ConfigError(f"{directory} has no stored results: leave out --kept")
    results = Results(directory, plan if options.is_experiment else PLANS[options.plan])
    tables = f"{results.origin}\n\n{page.tables(results, 'Serf' if peer.is_serf else 'other')}"
    print(f"\n{tables}")
    if options.plan == "converge" and results.rows:
        _write_report(directory, results, tables, plan["converge"].agents)
    if unfinished := sorted({*failed, *results.incomplete}):
        return [f"some trials did not finish: repeat them with --only {','.join(unfinished)}"]
    if options.is_experiment or options.plan == "converge":
        return []
    return _publish(options, results)


def _directory(options: argparse.Namespace, plan: Plan) -> Path:
    if options.plan == "converge":
        return SAMPLE_DIRECTORY / f"converge-{plan['converge'].agents}"
    return SAMPLE_DIRECTORY / ("bench-experiment" if options.is_experiment else options.plan)


def _write_report(directory: Path, results: Results, tables: str, agents: int) -> None:
    """Print the check of the simulator, and write all tables and a plot into `directory`."""
    check = check_simulation(results, agents, directory / "simulated.json")
    (directory / "converge.md").write_text(f"{tables}\n{check}")
    times = [name for name, figure in FIGURES.items() if not figure.is_total]
    (directory / "converge.svg").write_text(picture(results, times))
    print(f"{check}\nThe tables, the samples and a plot are in {directory}")


def _peer(options: argparse.Namespace) -> Contender:
    if options.against:
        return Contender(options.against)
    if options.plan == "bench-guard":
        return Contender(str(release.install(SAMPLE_DIRECTORY / "bench-release")))
    return SERF


def _set_aside(directory: Path) -> None:
    """Rename the results of the previous run, so that they do not mix with a new run."""
    if directory.exists():
        previous = directory.with_suffix(".previous")
        shutil.rmtree(previous, ignore_errors=True)
        directory.rename(previous)


def _publish(options: argparse.Namespace, results: Results) -> list[str]:
    """Write the page and the picture, or check the guarded figures. Return a line for each problem."""
    if options.plan == "bench":
        page.write(results)
        page.PICTURE.write_text(picture(results))
        return []
    return list(guard.worse(results))


def main(arguments: Sequence[str]) -> int:
    """Return 0 on success, 1 if a trial failed or a ratio exceeds its limit, and 2 if nothing can run."""
    try:
        problems = compare(parse_arguments(arguments))
    except ConfigError as error:
        print(error, file=sys.stderr)
        return 2
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    stop_on_signals()
    sys.exit(main(sys.argv[1:]))
