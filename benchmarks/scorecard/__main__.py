"""Take the README's site through its life, beside the last release's site, and report what visitors see.

The exit code is 1 if our site misses a goal or is clearly worse, and 2 if a step could not be measured.
"""

import argparse
import shutil
import signal
import sys
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.scorecard.figures import Step
from benchmarks.scorecard.report import table
from benchmarks.scorecard.site import Site, load_card, store_card
from benchmarks.scorecard.verdict import failed_steps
from gossip.errors import ConfigError
from tests.e2e.containers.engine import COMPOSE_V2, EngineError, missing
from tests.support.paths import ROOT
from tests.support.releases import LAST_RELEASE, extract

SITES = ("ours", "released")
RESULTS = ROOT / "build/scorecard"


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.scorecard", description=__doc__)
    add = parser.add_argument
    add("steps", nargs="*", help=f"any of {', '.join(Step)} [default: all]")
    add("--site", choices=SITES, help="run only this site [default: both at the same time]")
    add("--add", action="store_true", help="keep and judge the stored results of the other steps and sites")
    return parser


def select(names: list[str]) -> list[Step]:
    """Return the named steps in their usual order, or all steps. Raise `ConfigError` for an unknown name."""
    for name in names:
        if name not in list(Step):
            raise ConfigError(f"unknown step {name!r}: choose from {', '.join(Step)}")
    return [step for step in Step if step in names] or list(Step)


def check_requirements() -> None:
    """Raise `ConfigError` if a program is missing."""
    if reason := missing():
        raise ConfigError(reason)
    for program in ("nginx", COMPOSE_V2):
        if not shutil.which(program):
            raise ConfigError(f"{program} is missing: run 'make scorecard', which needs micromamba")


def build(name: str, scratch: Path) -> Site:
    """Build a site's images. The last release is unpacked into the directory `scratch`."""
    print(f"building the images: {name}", file=sys.stderr)
    if name == "ours":
        return Site(name, ROOT)
    extract(LAST_RELEASE, scratch)
    return Site(name, scratch)


def measure(sites: list[Site], steps: list[Step]) -> bool:
    """Run each site in its own process, and return whether all have finished their steps."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that each site removes its containers
    processes = [get_context("fork").Process(target=site.measure, args=(steps, RESULTS)) for site in sites]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    return all(process.exitcode == 0 for process in processes)


def main(arguments: list[str] | None = None) -> int:
    """Run the command line, and return the exit code."""
    parser = build_parser()
    options = parser.parse_args(arguments)
    names = [options.site] if options.site else SITES
    with TemporaryDirectory() as scratch:
        try:
            steps = select(options.steps)
            check_requirements()
            sites = [build(name, Path(scratch)) for name in names]
        except (ConfigError, EngineError) as error:
            parser.exit(2, f"{parser.prog}: {error}\n")
        RESULTS.mkdir(parents=True, exist_ok=True)
        if not options.add:
            for name in SITES:
                store_card(RESULTS, name, {})
        is_complete = measure(sites, steps)
    ours, released = (load_card(RESULTS, name) for name in SITES)
    report = table(ours, released)
    (RESULTS / "scorecard.md").write_text(report)
    print(f"{report}\nThe results and logs are in {RESULTS}.")
    if not is_complete:
        parser.exit(2, f"{parser.prog}: a step could not be measured: see the error above the table\n")
    if failed := failed_steps(ours, released):
        print(f"Our site has failed in: {', '.join(failed)}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
