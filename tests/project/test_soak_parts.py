"""The parts of `make soak` cover each test file once, and the workflow runs or names each part."""

import re
import subprocess
from collections import Counter

import pytest
import yaml

from tests.support.paths import ROOT

pytestmark = pytest.mark.needs("make")


def make(*arguments):
    return subprocess.check_output(["make", "--no-print-directory", *arguments], cwd=ROOT, text=True)


def words_of(expression):
    return make("-s", f"--eval=show: ; @echo {expression}", "show").split()


def files_below(paths):
    found = (ROOT / path for path in paths)
    return {file for path in found for file in ([path] if path.is_file() else path.rglob("test_*.py"))}


def test_each_test_file_is_in_exactly_one_part():
    parts = Counter()
    for part in words_of("$(TEST_PARTS)"):
        paths, ignored = words_of(f"$(PATHS_{part})"), words_of(f"$(call paths_below,$(PATHS_{part}))")
        assert all((ROOT / path).exists() for path in paths), part
        parts.update(files_below(paths) - files_below(ignored))
    assert parts == Counter(files_below(["tests"]))


def test_workflow_runs_each_part_or_says_that_it_cannot():
    jobs = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]
    named = [part for job in ("soak", "soak-not-run") for part in jobs[job]["strategy"]["matrix"]["part"]]
    assert sorted(named) == sorted(words_of("$(SOAK_PARTS)"))


def test_readme_describes_each_part():
    section = (ROOT / "tests/README.md").read_text().partition("## The parts of")[2].partition("\n## ")[0]
    first_cells = " ".join(re.findall(r"(?m)^\| (`.*?) \|", section))
    assert sorted(re.findall(r"`(.*?)`", first_cells)) == sorted(words_of("$(SOAK_PARTS)"))
