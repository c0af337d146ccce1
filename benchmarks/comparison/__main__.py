"""Run each trial with our agent and with Serf, print the results, and update the results page.

    python -m benchmarks.comparison                  # same as `make bench`; takes about 10 minutes
    python -m benchmarks.comparison --kept           # publish the previous run's samples without measuring
    python -m benchmarks.comparison --only event,leave --agents 16,32    # prints, but publishes nothing

This needs `serf` on the PATH, and permission to create network namespaces.
"""

import argparse
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from types import FrameType

from benchmarks.comparison import baseline, page
from benchmarks.comparison.actions import ACTS
from benchmarks.comparison.cluster import MAX_AGENTS, TrialFailedError
from benchmarks.comparison.contender import OURS, SERF, Contender
from benchmarks.comparison.figures import FIGURES
from benchmarks.comparison.namespace import isolating_command
from benchmarks.comparison.picture import picture
from benchmarks.comparison.plans import ONE, PLANS, Turn, select
from benchmarks.comparison.results import ROOT, Origin, Results
from benchmarks.comparison.trial import Sample, Trial

MINUTES = 14.5
"""Default time limit. A trial that is expected to exceed it is skipped, and one that does is aborted."""
SAMPLE_DIRECTORY = ROOT / "build"


class Run:
    """Runs trials within a time limit. Each sample is printed immediately and added to `results`."""

    def __init__(self, results: Results, isolate: Sequence[str], minutes: float) -> None:
        self.failed = 0  # number of failed trials
        self._results = results
        self._isolate = isolate
        self._began = time.monotonic()
        self._seconds = minutes * 60.0

    def measure(self, plan: Sequence[Turn], peer: Contender) -> None:
        """Run the trials of `plan`, skipping those that do not fit into the remaining time."""
        for _ in ONE.trial.run(OURS, self._isolate, self._seconds):
            pass  # warm up the bytecode cache and the disk cache
        took = dict.fromkeys(plan, 0.0)
        for each in plan:
            start = self._elapsed()
            if start + took[each] > self._seconds:
                print(f"no time left for {each.trial}", flush=True)
                continue
            self._run_trial(each.trial, "ours", OURS)
            if not each.only_ours:
                self._run_trial(each.trial, self._results.peer, peer)
            took[each] = self._elapsed() - start

    def _run_trial(self, trial: Trial, name: str, contender: Contender) -> None:
        try:
            for sample in trial.run(contender, self._isolate, self._seconds - self._elapsed()):
                self._results.add(name, sample)
                self._show(name, sample)
        except TrialFailedError as error:
            self.failed += 1
            print(f"{self._elapsed():4.0f} s  {name}: {error}", flush=True)

    def _show(self, name: str, sample: Sample) -> None:
        figure = FIGURES[sample.figure]
        text = f"{figure.label}: {figure.unit.text(sample.value)} {figure.unit.name}"
        print(f"{self._elapsed():4.0f} s  {name}, {sample.agents}: {text}", flush=True)

    def _elapsed(self) -> float:
        return time.monotonic() - self._began


def stop_on_signals() -> None:
    """Make SIGTERM and Ctrl-C raise SystemExit, so that the cleanup code stops all child processes."""

    def stop(_number: int, _frame: FrameType | None) -> None:
        raise SystemExit("stopped")

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)


def parse_arguments(arguments: Sequence[str]) -> tuple[argparse.Namespace, Sequence[Turn]]:
    """Return the parsed arguments and the plan that they select. Exit with code 2 on a usage error."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.comparison", description="compare with Serf")
    parser.add_argument("plan", nargs="?", default="bench", choices=PLANS, help="a make target [bench]")
    parser.add_argument("--kept", action="store_true", help="reuse the previous run's samples")
    parser.add_argument("--accept", action="store_true", help="bench-guard: save the ratios as the baseline")
    parser.add_argument("--only", type=_acts, default=(), help=f"measure only some of: {','.join(ACTS)}")
    parser.add_argument("--agents", type=_sizes, default=(), help="use these cluster sizes, such as 16,32")
    parser.add_argument("--trials", type=int, default=1, help="how often to run each trial [1]")
    parser.add_argument(
        "--against", default=SERF.program, help="the program to compare with, instead of serf"
    )
    parser.add_argument("--minutes", type=float, default=MINUTES, help=f"time limit in minutes [{MINUTES}]")
    options = parser.parse_args(arguments)
    if not options.kept and shutil.which(options.against) is None:
        parser.error(f"{options.against} is not installed (serf in Debian: apt-get install serf)")
    plan = select(PLANS[options.plan], options.only, options.agents)
    if not plan:
        parser.error(f"{options.plan} does not measure {','.join(options.only)}")
    return options, plan * options.trials


def _acts(text: str) -> list[str]:
    if unknown := set(text.split(",")) - set(ACTS):
        raise argparse.ArgumentTypeError(f"unknown: {','.join(unknown)}; choose from {','.join(ACTS)}")
    return text.split(",")


def _sizes(text: str) -> list[int]:
    if not all(size.isdecimal() and 0 < int(size) <= MAX_AGENTS for size in text.split(",")):
        raise argparse.ArgumentTypeError(f"expected numbers from 1 to {MAX_AGENTS}, not {text!r}")
    return [int(size) for size in text.split(",")]


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark and return the exit code.

    The code is 0 on success, 1 if a trial failed or a ratio is worse than the baseline, and 2 if the
    benchmark cannot run.
    """
    options, plan = parse_arguments(arguments)
    is_whole_plan = not options.only and not options.agents
    file, failed = SAMPLE_DIRECTORY / f"{options.plan if is_whole_plan else 'trials'}.jsonl", 0
    if options.kept:
        results = Results.kept(file)
    else:
        isolate = isolating_command()
        if not isolate:
            print("cannot create network namespaces: run as root", file=sys.stderr)
            return 2
        command = f"make {options.plan}" if is_whole_plan else "python -m benchmarks.comparison"
        peer = Contender(options.against)
        results = Results(Origin.here(), "Serf" if peer.is_serf else "other", file)
        stop_on_signals()
        run = Run(results, isolate, options.minutes)
        try:
            run.measure(plan, peer)
        finally:
            print("", page.text(command, results), sep="\n")
        failed = run.failed
    is_worse = is_whole_plan and publish(options.plan, results, accept=options.accept)
    return 1 if is_worse or failed else 0


def publish(plan: str, results: Results, *, accept: bool) -> bool:
    """Update the results page or the baseline, or compare with the baseline, depending on `plan`.

    Return True if a ratio is worse than the baseline.
    """
    if plan == "bench-guard":
        if accept:
            baseline.write(results)
            return False
        lines = list(baseline.worse(results))
        print("\n".join(lines) or "no ratio is worse than the baseline")
        return bool(lines)
    if results.peer == "Serf":
        page.write(f"make {plan}", results)
        if plan == "bench":
            page.PICTURE.write_text(picture(results))
    return False


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
