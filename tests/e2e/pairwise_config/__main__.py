"""Reruns one combination: ``python -m tests.e2e.pairwise_config --seed 1 --row 3``. Needs root."""

from __future__ import annotations

import os
import subprocess
import sys
from argparse import ArgumentParser
from ast import literal_eval
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.e2e.pairwise_config.program import Settings
from tests.e2e.pairwise_config.trial import FaultError, Trial, isolate_default_paths
from tests.support.waiting import WaitTimeoutError

SANDBOX = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
INSIDE = "--settings"


def start(
    seed: int, row: int, settings: Settings, folder: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run one combination in new namespaces. On failure, print the problem and return exit code 1."""
    words = [f"--seed={seed}", f"--row={row}", *([f"--folder={folder}"] if folder else [])]
    return subprocess.run(
        [*SANDBOX, sys.executable, "-m", "tests.e2e.pairwise_config", *words, INSIDE, repr(settings)],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
        env={key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"},
    )  # fmt: skip


def main() -> int:
    """Parse the command line and run one combination."""
    parser = ArgumentParser(prog="python -m tests.e2e.pairwise_config")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--row", type=int, default=0)
    parser.add_argument("--folder", type=Path, help="an empty one, for files and logs; it stays")
    parser.add_argument(INSIDE, type=literal_eval, help="instead of the row's; only in new namespaces")
    given = parser.parse_args()
    if given.settings is None:
        from tests.e2e.pairwise_config.rows import Combinations

        settings, _ = Combinations(given.seed).rows(given.row + 1)[-1]
        done = start(given.seed, given.row, settings, given.folder)
        sys.stdout.write(done.stdout or "well\n")
        return done.returncode
    with TemporaryDirectory(prefix="together-") as temporary, isolate_default_paths():
        folder = given.folder or Path(temporary)
        folder.chmod(0o755)
        trial = Trial(given.settings, folder, Random(f"{given.seed}/{given.row}"))
        try:
            trial.run()
        except (FaultError, WaitTimeoutError) as fault:
            sys.stdout.write(f"{fault}\n\n{trial.agent.command}\n\n{trial.lb.command}\n")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
