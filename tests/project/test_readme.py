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
@pytest.mark.timeout(300)
def test_a_clone_installs_and_runs_as_the_readme_says(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    others = (".*", "tests", "benchmarks", "docs", "images", "deploy", "build", "dist", "gossip-venv")
    shutil.copytree(ROOT, clone, ignore=shutil.ignore_patterns(*others))
    (lines,) = blocks_of("Try the agent on one machine")
    script = "\n".join(lines).replace("\ngossip ", "\ncd ..\ngossip ")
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
