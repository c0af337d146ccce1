"""The commands of the README and of the installation page work as written, and all links resolve."""

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.version import RELEASE
from tests.support.levels import Level, possible_levels
from tests.support.readme import README, blocks_of, session_of
from tests.support.waiting import accepts_connections

ROOT = README.parent
INSTALL = ROOT / "docs/howto/install.md"

AGENTS_TEST = "project/test_readme.py::test_the_session_of_two_agents_prints_what_it_shows"
START_TEST = "e2e/containers/test_readme_projects.py::test_two_projects_on_one_network_stay_apart"
SITE_TEST = "e2e/containers/test_readme_site.py::test_django_shop_is_started_listed_deployed_and_gets_https"
HOST_TEST = "integration/lb/queries/test_deploys.py::test_the_readmes_deploy_runs_the_release_script"
BLOCK_TESTS = {
    "$ . .venv/bin/activate": AGENTS_TEST,
    "COPY --from=gossip-agent": SITE_TEST,
    "services:": SITE_TEST,
    "[lb.routes]": SITE_TEST,
    "~/gossip/images/build": START_TEST,
    "$ docker compose exec haproxy gossip members": SITE_TEST,
    "docker compose images -q web": SITE_TEST,
    "gossip deploy": HOST_TEST,
    "+[lb]": SITE_TEST,
    "docker compose exec haproxy gossip-lb reload": SITE_TEST,
}
"""The start of each README block after the first, in order, and the test that pastes or saves it whole."""


def readme_blocks() -> list[str]:
    return re.findall(r"```\w*\n(.*?)```", README.read_text(), re.DOTALL)


def test_ci_runs_the_first_block_of_the_readme() -> None:
    commands = re.sub(r" +#.*", "", readme_blocks()[0])
    assert f"\n{commands}" in (ROOT / ".ci/run").read_text()


def test_every_other_block_of_the_readme_has_a_test_in_ci() -> None:
    _, *blocks = readme_blocks()
    assert len(blocks) == len(BLOCK_TESTS), "paste each block in a test, and list that test in BLOCK_TESTS"
    for block, (start, test) in zip(blocks, BLOCK_TESTS.items(), strict=True):
        assert block.startswith(start)
        assert is_run_by_ci(test), test


def is_run_by_ci(test: str) -> bool:
    """Return whether the test ``FILE::NAME`` exists, and neither it nor its file is marked `soak`."""
    path, name = test.split("::")
    file = ROOT / "tests" / path
    if possible_levels(file) == {Level.SOAK}:
        return False
    for statement in ast.parse(file.read_text()).body:
        if isinstance(statement, ast.FunctionDef) and statement.name == name:
            return "pytest.mark.soak" not in map(ast.unparse, statement.decorator_list)
    return False


def is_free(host: str) -> bool:
    return not accepts_connections(host, 7373)


@pytest.mark.system
@pytest.mark.skipif(not is_free("127.0.0.1"), reason="AN AGENT IS RUNNING on 127.0.0.1:7373")
def test_the_session_of_two_agents_prints_what_it_shows(tmp_path: Path) -> None:
    commands, shown = session_of(README, "gossip")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    script = [*commands, "wait"]  # no agent outlives the test
    done = subprocess.run(
        ["timeout", "100", "bash", "-c", "\n".join(script)],  # a timeout ends the agents too
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": "/usr/bin:/bin"},
    )
    assert [line.rstrip() for line in done.stdout.splitlines()] == shown, done.stderr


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
