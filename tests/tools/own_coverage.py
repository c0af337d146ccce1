"""Check that each package without I/O has full branch coverage from its own tests.

The idea comes from websockets' maxi_cov. Each package is measured with only its own test directory, so lines
that only other tests reach do not count. Run this file as a script with the package directories as arguments.
It exits with 1 if a test fails or a branch is not covered.
"""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]

EXCLUDED_LINES = (
    "if TYPE_CHECKING:",  # imports for annotations never run
    r"^\s*\.\.\.$",  # bodies of protocol methods
    "assert_never",  # a branch that mypy proves to be dead
)
"""The only lines excluded from coverage. None of them can be executed."""


def run(*command: str) -> int:
    """Run a command in the root of the project; return its exit code."""
    return subprocess.run(command, cwd=ROOT, check=False).returncode


def is_covered(area: str, config: Path, data: Path) -> bool:
    """Run a package's own tests, and report the lines and branches that they miss."""
    tests = f"tests/unit/{area.removeprefix('gossip/').replace('haproxy/', '')}"
    coverage = (sys.executable, "-m", "coverage")
    options = (f"--rcfile={config}", f"--data-file={data}")
    measured = ("-m", "pytest", "-q", "-p", "tests.tools.measured", tests)
    failed = run(*coverage, "run", *options, f"--include={area}/*", *measured)
    gaps = run(*coverage, "report", *options, "--fail-under=100", "--show-missing", "--skip-covered")
    return not failed and not gaps


def main(areas: Sequence[str]) -> int:
    """Measure every area, report all gaps."""
    excluded = "\n    ".join(EXCLUDED_LINES)
    with TemporaryDirectory() as folder:
        config, data = Path(folder, "rc"), Path(folder, "data")
        config.write_text(f"[run]\nbranch = true\n[report]\nexclude_lines =\n    {excluded}\n")
        failed = [area for area in areas if not is_covered(area, config, data)]
    print(f"own coverage: {', '.join(failed)} NOT covered" if failed else "own coverage: 100 % of every area")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
