"""The last release, which benchmarks run next to the working tree. It needs the Git history."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from gossip.errors import ConfigError
from tests.support.paths import ROOT

COMMIT = "5813b071"
SCRIPT = """#!{python}
import sys
sys.path[0] = {source!r}
from {module} import {function}
sys.exit({function}())
"""


def extract(folder: Path) -> None:
    """Write the release's packages into `folder`. Raise `ConfigError` if the clone lacks the release."""
    command = ["git", "-C", ROOT, "archive", COMMIT, "gossip", "lb", "pyproject.toml"]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        raise ConfigError(f"the release {COMMIT} is not in the history: run 'git fetch --unshallow'")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)


def install(folder: Path) -> Path:
    """Replace `folder` with the release and its programs, and return the path of its ``gossip``."""
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "bin").mkdir(parents=True)
    extract(folder)
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    for name, entry_point in project["scripts"].items():
        module, _, function = entry_point.partition(":")
        script = folder / "bin" / name
        script.write_text(
            SCRIPT.format(python=sys.executable, source=str(folder), module=module, function=function)
        )
        script.chmod(0o755)
    return folder / "bin/gossip"
