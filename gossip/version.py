"""The version of this build: the release, such as ``0.3.0``, and the build, as in ``0.3.0+1400.gd23dfb9``.

A build from a Git repository adds the number of commits and the commit's hash. For pip and for dpkg, it sorts
after the release's source archive, and after every earlier commit.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

RELEASE = "0.12.0"
VERSION_FILE = "version.txt"
"""The file next to this module that stores the version in packages and images, which have no Git repository.
"""
SHOWN_DIGITS = 7


def __getattr__(name: str) -> str:
    if name != "__version__":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return build()


@cache  # in a checkout, each call would run git twice
def build() -> str:
    """Return the version of this build.

    If the commits cannot be counted, the count is 0, so that the version sorts before all counted builds.
    """
    from pathlib import Path  # imported late: every program loads this module, but few need the version

    package = Path(__file__).parent
    stored = package / VERSION_FILE
    return stored.read_text(encoding="ascii") if stored.exists() else version_of(package.parent / ".git")


def version_of(git: Path) -> str:
    """Return the version of the commit that is checked out in the Git directory `git`."""
    commit = commit_of(git)
    return f"{RELEASE}+{_count_commits(git)}.g{commit[:SHOWN_DIGITS]}" if commit else RELEASE


def commit_of(git: Path) -> str:
    """Return the hash of the checked-out commit in the Git directory `git`, or "" if it is unknown.

    The files are read directly, because images are built without the git program.
    """
    try:
        if git.is_file():  # in a linked worktree, .git is a file that points to the real directory
            git = git.parent / git.read_text(encoding="utf-8").removeprefix("gitdir:").strip()
        head = (git / "HEAD").read_text(encoding="utf-8").strip()
        if not head.startswith("ref: "):
            return head
        ref, shared = head.removeprefix("ref: "), git / "commondir"
        common = git / shared.read_text(encoding="utf-8").strip() if shared.exists() else git
        if (common / ref).exists():
            return (common / ref).read_text(encoding="ascii").strip()
        rows = (common / "packed-refs").read_text(encoding="utf-8").splitlines()
        return next((row.split()[0] for row in rows if row.endswith(f" {ref}")), "")
    except OSError:
        return ""


def _count_commits(git: Path) -> int:
    """Return the number of commits up to HEAD, or 0 if git is unavailable or the clone is shallow."""
    import subprocess

    def run_git(*args: str) -> str:
        # Pass --git-dir, so that git does not use a repository from the environment or a parent directory.
        command = ["git", f"--git-dir={git}", *args]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()  # noqa: S603

    try:
        is_complete = run_git("rev-parse", "--is-shallow-repository") == "false"
        return int(run_git("rev-list", "--count", "HEAD")) if is_complete else 0
    except (OSError, subprocess.CalledProcessError):
        return 0
