"""Checks that the code which decides has full branch coverage from its own unit tests.

The idea comes from websockets' maxi_cov. Each area is measured with only its own tests, so lines that only
other tests reach do not count. The arguments select areas by their test directory; the default is all areas.
The script exits with 1 if a test fails or a branch is not covered.
"""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]

AREAS = {
    "tests/unit/wire": ["gossip/wire/*"],
    "tests/unit/swim": ["gossip/swim/*"],
    "tests/unit/serf tests/unit/sim/test_balancer_search.py tests/unit/sim/test_resumed_host.py": [
        "gossip/serf/*"
    ],
    "tests/unit/agent": [
        "gossip/agent/config/image_defaults.py",
        "gossip/agent/diagnosis/flapping.py",
        "gossip/agent/diagnosis/network_faults.py",
        "gossip/agent/node/advertise.py",
        "gossip/agent/node/seed_checks.py",
    ],
    "tests/unit/run": ["gossip/run/*supervisor.py", "gossip/run/recipients.py"],
    "tests/unit/lb/policy": ["lb/policy/*"],
    "tests/unit/lb/render tests/unit/lb/haproxy/backend tests/unit/lb/haproxy/failover": [
        "lb/haproxy/render/*",
        "lb/haproxy/backend/*",
    ],
    "tests/unit/drain tests/unit/deploy tests/unit/lb/queries tests/unit/lb/status": [
        "gossip/drain/*",
        "gossip/deploy/*",
        "lb/queries/*",
    ],
    "tests/unit/lb/haproxy tests/unit/lb/certificates/test_replacements.py": [
        f"lb/haproxy/sync/{name}.py"
        for name in ("admin_state_rules", "next_action", "runtime_or_reload", "status")
    ],
}
"""The source files that each test directory must cover."""
OMITTED = "lb/queries/responder.py,lb/haproxy/backend/old_worker_routing.py"
"""The Trio tasks around the drain decisions, and the map of old workers. Integration tests run them."""

EXCLUDED_LINES = (
    "if TYPE_CHECKING:",  # imports for annotations never run
    r"^\s*\.\.\.$",  # bodies of protocol methods
    "assert_never",  # a branch that mypy proves to be dead
)
"""The only lines excluded from coverage. None of them can be executed."""


def run(*command: str) -> int:
    """Run a command in the root of the project; return its exit code."""
    return subprocess.run(command, cwd=ROOT, check=False).returncode


def is_covered(tests: str, config: Path, data: Path) -> bool:
    """Run an area's tests, and report the lines and branches that they miss."""
    coverage = (sys.executable, "-m", "coverage")
    options = (
        f"--rcfile={config}",
        f"--data-file={data}",
        f"--include={','.join(AREAS[tests])}",
        f"--omit={OMITTED}",
    )
    # Tests marked `rounds` repeat lines that other tests cover, and are three times slower while traced.
    failed = run(
        *coverage,
        "run",
        *options,
        "-m",
        "pytest",
        "-q",
        "-m",
        "not (rounds or system or soak)",
        *tests.split(),
    )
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
    sys.exit(main(sys.argv[1:] or list(AREAS)))
