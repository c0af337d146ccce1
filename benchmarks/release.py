"""The last release, which benchmarks run next to the working tree. It needs the Git history."""

import shutil
import sys
import tomllib
from pathlib import Path

from tests.support.releases import LAST_RELEASE, extract

SCRIPT = """#!{python}
import sys
sys.path[0] = {source!r}
from {module} import {function}
sys.exit({function}())
"""


def install(folder: Path) -> Path:
    """Replace `folder` with the release and its programs, and return the path of its ``gossip``."""
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "bin").mkdir(parents=True)
    extract(LAST_RELEASE, folder, "gossip", "lb", "pyproject.toml")
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    for name, entry_point in project["scripts"].items():
        module, _, function = entry_point.partition(":")
        script = folder / "bin" / name
        script.write_text(
            SCRIPT.format(python=sys.executable, source=str(folder), module=module, function=function)
        )
        script.chmod(0o755)
    return folder / "bin/gossip"
