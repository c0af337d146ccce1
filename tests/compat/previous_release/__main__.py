"""Runs a release's tests of commands, examples, manual pages and containers against this checkout.

    python -m tests.compat.previous_release COMMIT [ARGUMENTS OF PYTEST]

The tests run in build/compat. That tree has what users of the release have read and copied: its manual and
its examples, and also its tests. Everything else comes from this checkout, with uncommitted changes.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.support.paths import ROOT

HERE = Path(__file__).parent
TREE = ROOT / "build/compat"
FROM_RELEASE = ("tests", "docs", "examples", "README.md", "deploy/README.md", "images/README.md")
USER_FILES = ("deploy/", "examples/", "images/", "compose")
"""The beginnings of the paths that the manual tells users to run or copy."""
SELECTION = (
    "tests/integration/cli",
    "tests/integration/lb/cli",
    "tests/integration/run",
    "tests/integration/library/test_examples.py",
    "tests/project/test_readme.py",
    "tests/project/deploy",
    "tests/e2e/https",
    "tests/e2e/containers",
)
NOT_RUN = (
    "tests/project/test_readme.py::test_every_documentation_link_points_to_an_existing_file_and_section",
    "tests/integration/cli/test_serf_compatibility.py::test_every_ipc_command_has_a_row",
)
"""These tests check that a manual is up to date. `missing_files` checks the links to the users' files."""
MOVED_MODULES: dict[str, str] = {}
"""The private modules that the release's tests import, and their present names. No manual names them."""
REFERENCE_SITE = "tests/e2e/containers/test_reference_site.py"
BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder")
FULL_RUN = (
    (*BY_FILE, "-n", "6", "--isolate", "-m", "not (system or soak)"),
    (*BY_FILE, "-n", "3", "-m", "system and not soak", "--ignore", REFERENCE_SITE),
    (REFERENCE_SITE,),
)
"""The arguments of each pytest run. The tests have the same neighbours as in the release's CI."""


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def build_tree(release: str) -> None:
    shutil.rmtree(TREE, ignore_errors=True)
    git("clone", "-q", "--shared", "--no-checkout", ".", str(TREE))  # the tests extract older releases
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        is_from_release = any(Path(name).is_relative_to(part) for part in FROM_RELEASE)
        if name and not is_from_release and os.path.lexists(ROOT / name):
            (TREE / name).parent.mkdir(parents=True, exist_ok=True)
            # With a newer modification time, `make` would rebuild the shared virtual environment.
            shutil.copy2(ROOT / name, TREE / name, follow_symlinks=False)
    git("-C", str(TREE), "checkout", "-q", release, "--", *FROM_RELEASE)
    for name in (".venv", ".peers"):
        (TREE / name).symlink_to(ROOT / name)
    for name in ("expected_differences.py", "differences.toml"):
        shutil.copy(HERE / name, TREE)
    update_shown_output()
    for old, new in MOVED_MODULES.items():
        alias = TREE.joinpath(*old.split(".")).with_suffix(".py")
        alias.parent.mkdir(exist_ok=True)
        alias.write_text(f"import sys\n\nimport {new}\n\nsys.modules[__name__] = {new}\n")


def update_shown_output() -> None:
    """Update the changed output that the release's manual shows, because tests compare with the manual."""
    for text in tomllib.loads((HERE / "differences.toml").read_text()).get("text", ()):
        page = TREE / text["page"]
        if text["old"] not in page.read_text():
            sys.exit(f"make compat: the release's {text['page']} lacks a text of differences.toml: remove it")
        page.write_text(page.read_text().replace(text["old"], text["new"]))


def missing_files(release: str) -> list[str]:
    """Return the files that the release's manual names, and that this checkout lacks."""
    pages = [path for part in FROM_RELEASE[1:] for path in (TREE / part, *(TREE / part).rglob("*.md"))]
    named = set()
    for page in (path for path in pages if path.suffix == ".md"):
        for word in re.findall(r"[\w./@-]+", page.read_text()):
            named |= {word.rstrip("."), os.path.relpath(page.parent / word, TREE)}
    missing = []
    for name in git("ls-tree", "-r", "--name-only", release).splitlines():
        is_documented = name in named or (name.endswith(".yaml") and Path(name).name in named)
        if name.startswith(USER_FILES) and is_documented and not (ROOT / name).exists():
            missing.append(name)
    return missing


def run_pytest(*arguments: str) -> int:
    command = [sys.executable, "-m", "pytest", "-q", "--require-programs", "-p", "expected_differences"]
    command += ["-o", f"testpaths={' '.join(SELECTION)}"]
    command += [f"--deselect={test}" for test in NOT_RUN]
    return subprocess.run([*command, *arguments], cwd=TREE, check=False).returncode


def main(release: str, *arguments: str) -> int:
    build_tree(release)
    if missing := missing_files(release):
        sys.exit(f"make compat: the manual of {release} names {', '.join(missing)}: keep these paths working")
    if not arguments:
        # Otherwise each pytest worker builds the packages, and all of them use the same directories.
        subprocess.run(["make", "-s", "package"], cwd=TREE, check=True)
    exit_codes = [run_pytest(*each) for each in ([arguments] if arguments else FULL_RUN)]
    return max(exit_codes, key=abs)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
