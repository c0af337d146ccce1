"""The released versions, and their files from the Git history.

Run as a module, it prints the last release's commit for the Makefile.
"""

import subprocess
from pathlib import Path

from gossip.errors import ConfigError
from tests.support.paths import ROOT

RELEASES = (
    "931629c",
    "81c6da5",
    "432d58f",
    "2a400aa",
    "e1f79a6",
    "db27e75",
    "6cbb2d8",
    "a4489ae",
    "5813b07",
    "e339ba1",
    "cc2239a",
    "f37d215",
    "f3d4ed0",
    "76e3c7a",
)
"""The commits of all releases, the oldest first."""
LAST_RELEASE = RELEASES[-1]
LAST_VERSION = "0.11.0"
LAST_README_SITE = ROOT / f"tests/compat/files/readme-{LAST_RELEASE}"
"""The files that the last release's README tells its readers to save."""


def releases_since(commit: str) -> tuple[str, ...]:
    """Return the release `commit` and all later ones."""
    return RELEASES[RELEASES.index(commit) :]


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
