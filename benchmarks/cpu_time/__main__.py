"""``python -m benchmarks.cpu_time``: compare the CPU time of everyday work with that of an earlier commit.

The working tree and the commit run each part at the same time, so other load on the machine affects both.
This needs the git history, and permission to create network namespaces.
"""

import argparse
import compileall
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from benchmarks.comparison.namespace import isolating_command
from benchmarks.cpu_time.trial import PARTS, Figures
from tests.support.paths import ROOT

DEFAULT_COMMIT = "db27e754"
PACKAGES = ("gossip", "lb")
TRIAL_TIMEOUT = 300.0


def prepare_trees(commit: str, folder: Path) -> tuple[Path, Path]:
    """Return compiled copies of `commit` and of the working tree."""
    earlier, current = folder / "earlier", folder / "current"
    earlier.mkdir()
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit, *PACKAGES])
    subprocess.run(["tar", "-x", "-C", earlier], input=archive, check=True)
    for package in PACKAGES:
        shutil.copytree(ROOT / package, current / package)
    compileall.compile_dir(folder, quiet=1)
    return earlier, current


def run_trial(isolate: Sequence[str], part: str, tree: Path) -> Figures:
    """Measure `part` with the programs in `tree`."""
    path = os.pathsep.join([os.environ["PATH"], *map(str, ROOT.glob(".peers/usr/*bin"))])
    command = [*isolate, sys.executable, "-m", "benchmarks.cpu_time.trial", part, str(tree)]
    output = subprocess.check_output(
        command, cwd=ROOT, env=os.environ | {"PATH": path}, timeout=TRIAL_TIMEOUT
    )
    return json.loads(output)


def main() -> None:
    """Print a row for each figure."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cpu_time", description=__doc__)
    parser.add_argument("--against", default=DEFAULT_COMMIT, metavar="COMMIT", help="[default: %(default)s]")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run")
    options = parser.parse_args()
    isolate = isolating_command()
    if not isolate:
        sys.exit("cannot create network namespaces: run as root")
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        try:
            trees = prepare_trees(options.against, Path(folder))
        except subprocess.CalledProcessError:
            parser.error(f"cannot extract {options.against!r}: name a commit of this repository")
        print(f"| CPU time | {options.against} | now | ratio |\n|---|--:|--:|--:|", flush=True)
        for part in options.only:
            earlier, current = pool.map(partial(run_trial, isolate, part), trees)
            for name, before in earlier.items():
                now = current[name]
                print(f"| {name} | {before:.1f} | {now:.1f} | {now / before:.2f} |", flush=True)


if __name__ == "__main__":
    main()
