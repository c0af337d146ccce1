"""Runs a scenario in its own network namespace, where it may drop packets."""

import json
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from tests.support.paths import ROOT
from tests.support.site import Site


def run_in_namespace(
    module: str, folder: Path, *arguments: str, timeout: float = 360.0, env: Mapping[str, str] | None = None
) -> Any:
    """Run `module` as a script in a new network namespace, and return the JSON that it prints."""
    command = ["unshare", "-n", sys.executable, "-m", module, str(folder), *arguments]
    done = subprocess.run(
        command, cwd=ROOT, env=env, capture_output=True, text=True, timeout=timeout, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def scenario_main(perform: Callable[[Site], object]) -> None:
    """Inside the namespace, call `perform` with a site in the script's folder, and print the result."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with Site(Path(sys.argv[1])) as site:
        sys.stdout.write(json.dumps(perform(site)) + "\n")
