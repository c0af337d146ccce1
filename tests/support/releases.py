"""The last release, which is the baseline of `tests.compat`, and its files from the Git history.

Run as a module, it prints the release's commit for the Makefile.
"""

import subprocess
from pathlib import Path

from gossip.errors import ConfigError
from tests.support.paths import ROOT

LAST_RELEASE = "4e766238"
LAST_VERSION = "0.12.0"
LAST_README_SITE = ROOT / f"tests/compat/files/readme-{LAST_RELEASE}"
"""The files that the last release's README tells its readers to save."""


def extract(commit: str, folder: Path, *paths: str) -> None:
    """Write `paths` of `commit`, or all of its files, into `folder`.

    Raise `ConfigError` if the clone lacks the commit.
    """
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *paths], capture_output=True, check=False)
    if archive.returncode:
        raise ConfigError(f"the release {commit} is not in the history: run 'git fetch --unshallow'")
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)


if __name__ == "__main__":
    print(LAST_RELEASE)  # noqa: T201
