"""Checks that the work tree renders generated inputs exactly as another commit does.

    python -m tests.tools.compare_rendering COMMIT [NUMBER OF INPUTS]

Each input must give the same haproxy.cfg and the same facts about it, or the same error. If haproxy.cfg
differs from the last release's, an upgrade reloads HAProxy. The script exits with 1 if any input differs.
"""

import json
import os
import subprocess
import sys
from difflib import unified_diff
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.paths import ROOT
from tests.support.rendering import describe, generate

MAX_SHOWN = 3
DESCRIBE_INPUTS = """
import json, os, sys
import lb
from tests.support.rendering import describe, generate
assert lb.__file__.startswith(os.getcwd()), lb.__file__
json.dump([describe(generate(seed)) for seed in range(int(sys.argv[1]))], sys.stdout)
"""


def described_by(commit: str, count: int) -> list[str]:
    """Return what the code of `commit` makes of the first `count` inputs."""
    with TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", commit, "gossip", "lb"], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        Path(folder, "tests").symlink_to(ROOT / "tests")
        command = [sys.executable, "-c", DESCRIBE_INPUTS, str(count)]
        return json.loads(
            subprocess.check_output(command, cwd=folder, env=os.environ | {"PYTHONPATH": folder})
        )


def main(commit: str, count: str = "5000") -> int:
    differences = errors = 0
    for seed, expected in enumerate(described_by(commit, int(count))):
        actual = describe(generate(seed))
        errors += expected.startswith("error: ")
        if actual == expected:
            continue
        differences += 1
        if differences <= MAX_SHOWN:
            print(f"input {seed}: {json.dumps(generate(seed))}")
            lines = unified_diff(expected.splitlines(), actual.splitlines(), commit, "work tree", lineterm="")
            print(*lines, sep="\n")
    print(f"{differences} of {count} inputs differ from {commit}, which rejects {errors} of them")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
