"""The README's commands work as written, and print the output that the README shows."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.version import RELEASE
from tests.support.readme import README, blocks_of
from tests.support.waiting import accepts_connections

ROOT = README.parent
INDEX_IS_AWAY = (
    "NewConnectionError",
    "Name or service not known",
    "No matching distribution",
    "ConnectTimeout",
)
FENCE = re.compile(r"```console\n(.*?)```", re.DOTALL)


def session() -> tuple[list[str], list[str]]:
    """Return the commands of the README's session and the lines it shows as their output."""
    (text,) = FENCE.findall(README.read_text())
    lines = text.splitlines()
    return [line[2:] for line in lines if line.startswith("$ ")], [x for x in lines if not x.startswith("$ ")]


def is_free(host: str) -> bool:
    return not accepts_connections(host, 7373)


@pytest.mark.system
@pytest.mark.skipif(not is_free("127.0.0.1"), reason="AN AGENT IS RUNNING on 127.0.0.1:7373")
def test_the_session_in_the_readme_prints_what_it_shows() -> None:
    commands, shown = session()
    done = subprocess.run(
        ["bash", "-c", "\n".join([*commands, "wait %1"])],
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
        env={"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"},
    )
    assert [line.rstrip() for line in done.stdout.splitlines()] == shown


@pytest.mark.system
def test_a_clone_installs_and_runs_as_the_readme_says(tmp_path: Path) -> None:
    """The installation works without the clone afterwards."""
    clone, venv = tmp_path / "clone", tmp_path / "venv"
    others = (".*", "tests", "benchmarks", "docs", "images", "deploy", "build", "dist")
    shutil.copytree(ROOT, clone, ignore=shutil.ignore_patterns(*others))
    subprocess.run([sys.executable, "-m", "venv", venv], check=True, timeout=100)
    path = {"PATH": f"{venv}/bin:/usr/bin:/bin", "HOME": str(tmp_path)}
    (lines,) = blocks_of("Try the agent on one machine")
    for line in lines:
        where = clone if line.startswith("pip") else tmp_path
        done = subprocess.run(
            line,
            shell=True,
            cwd=where,
            env=os.environ | path,
            capture_output=True,
            text=True,
            timeout=110,
            check=False,
        )
        if done.returncode and any(word in done.stderr for word in INDEX_IS_AWAY):
            pytest.skip("NO PACKAGE INDEX: pip cannot fetch what the wheel needs")
        assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"{RELEASE}\n")


def test_every_make_target_in_the_readme_exists() -> None:
    targets = re.findall(r"(?:^|`)make ([a-z-]+)", README.read_text(), re.MULTILINE)
    assert {"demo", "test", "quick", "package"} <= set(targets)
    makefile = (ROOT / "Makefile").read_text()
    assert [target for target in targets if not re.search(rf"^{target}:", makefile, re.MULTILINE)] == []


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
