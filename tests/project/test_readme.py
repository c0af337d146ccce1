"""The commands of the README and of the installation page work as written, and all links resolve."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.version import RELEASE
from tests.support.readme import README, blocks_of, session_of
from tests.support.waiting import accepts_connections

ROOT = README.parent
INSTALL = ROOT / "docs/howto/install.md"


def is_free(host: str) -> bool:
    return not accepts_connections(host, 7373)


def pause_until(pattern: str) -> str:
    """Return a command that waits for `pattern`. The README's pauses may be too short on a busy machine."""
    return f"until gossip members | grep -q '{pattern}'; do sleep 0.5; done"


@pytest.mark.system
@pytest.mark.skipif(not is_free("127.0.0.1"), reason="AN AGENT IS RUNNING on 127.0.0.1:7373")
def test_the_session_of_two_agents_prints_what_it_shows(tmp_path: Path) -> None:
    (activate, first, second, members, kill, members_later, leave), shown = session_of(README, "gossip")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    script = [
        *(activate, first, pause_until("web-1.*alive")),
        *(second, pause_until("web-2.*alive"), members),
        *(kill, pause_until("web-2.*failed"), members_later),
        *(leave, "wait %1"),
    ]
    done = subprocess.run(
        ["timeout", "100", "bash", "-c", "\n".join(script)],  # a timeout ends the agents too
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": "/usr/bin:/bin"},
    )
    assert [line.rstrip() for line in done.stdout.splitlines()] == shown


@pytest.mark.system
@pytest.mark.timeout(300)
def test_a_clone_installs_and_runs_as_the_manual_says(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    others = (".*", "tests", "benchmarks", "docs", "images", "deploy", "build", "dist", "gossip-venv")
    shutil.copytree(ROOT, clone, ignore=shutil.ignore_patterns(*others))
    (lines,) = blocks_of(INSTALL, "Install with pip")
    script = "\n".join([*lines, "cd ..", "~/gossip-venv/bin/gossip --version"])
    env = os.environ | {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "HOME": str(tmp_path)}
    done = subprocess.run(
        ["bash", "-ec", script], cwd=clone, env=env, capture_output=True, text=True, timeout=280, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-2] == RELEASE


def test_every_make_target_in_the_readme_exists() -> None:
    targets = re.findall(r"(?:^|`)make ([a-z-]+)", README.read_text(), re.MULTILINE)
    assert {"demo", "test", "bench"} <= set(targets)
    makefile = "".join(file.read_text() for file in (ROOT / "Makefile", *ROOT.glob("make/*.mk")))
    assert [target for target in targets if not re.search(rf"^{target}:", makefile, re.MULTILINE)] == []


def locked_versions(path: str) -> set[str]:
    return set(re.findall(r"^\S+==\S+", (ROOT / path).read_text(), re.MULTILINE))


@pytest.mark.needs("make")
def test_the_demo_installs_the_programs_libraries_in_the_tested_versions() -> None:
    commands = subprocess.check_output(["make", "--dry-run", "--always-make", "demo"], cwd=ROOT, text=True)
    (lock,) = re.findall(r"--require-hashes -r (\S+)", commands)
    assert locked_versions("images/requirements.lock") <= locked_versions(lock)
    assert locked_versions(lock) < locked_versions("requirements/dev.lock")


def sections(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for a page's headings."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_documentation_link_points_to_an_existing_file_and_section() -> None:
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    assert README in pages
    for page in pages:
        for name, section in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", page.read_text()):
            target = page.parent / name if name else page
            assert target.exists(), f"{page.relative_to(ROOT)} links to {name}"
            assert not section or section in sections(target), f"{page.relative_to(ROOT)}: {name}#{section}"
