"""Every test has one level, and a target of the Makefile runs that level."""

import re
import subprocess

import pytest

from tests.support.levels import Level, level_of, parse_levels, possible_levels
from tests.support.paths import ROOT

ANY = {Level.INTEGRATION, Level.SYSTEM, Level.SOAK}


@pytest.mark.parametrize(
    ("file", "labels", "level"),
    [
        ("unit/swim/test_new.py", set(), Level.UNIT),
        ("unit/lb/sim/test_new.py", set(), Level.SIMULATION),
        ("unit/lb/policy/test_new.py", set(), Level.SIMULATION),
        ("unit/lb/sim/test_new.py", {"system"}, Level.SYSTEM),
        ("e2e/lb/test_new.py", set(), Level.INTEGRATION),
        ("new/test_new.py", {"haproxy"}, Level.INTEGRATION),
        ("compat/test_new.py", {"history"}, Level.SYSTEM),
        ("e2e/containers/test_new.py", {"docker", "soak"}, Level.SOAK),
    ],
)
def test_markers_decide_the_level_and_every_directory_has_a_default(file, labels, level):
    assert level_of(ROOT / "tests" / file, labels) is level


@pytest.mark.parametrize(
    ("source", "levels"),
    [
        ("pytestmark = pytest.mark.soak", {Level.SOAK}),
        ("pytestmark = [pytest.mark.trio, pytest.mark.system]", {Level.SYSTEM, Level.SOAK}),
        ("pytestmark = [pytest.mark.needs('docker', IPV6)]", {Level.SYSTEM, Level.SOAK}),
        ("pytestmark = pytest.mark.trio  # not pytest.mark.system", ANY),
        ("pytestmark = pytest.mark.system if IS_SLOW else []", ANY),
        ("pytestmark = pytest.mark.system\npytestmark = pytest.mark.trio", ANY),
        ("class TestOne:\n    pytestmark = pytest.mark.system", ANY),
        ("@pytest.mark.system\ndef test_one(): ...", ANY),
    ],
)
def test_a_file_is_left_out_only_if_a_marker_covers_all_of_its_tests(tmp_path, source, levels):
    file = tmp_path / "test_new.py"
    file.write_text(source)
    assert possible_levels(file) == levels


@pytest.mark.needs("make")
@pytest.mark.parametrize(
    ("targets", "levels"),
    [
        (["run-unit-tests"], ["simulation", "unit"]),
        (["run-short-tests", "run-tests"], ["integration", "simulation", "unit"]),
    ],
)
def test_quick_and_test_run_each_of_their_levels_once_and_name_no_directory(targets, levels):
    command = ["make", "--dry-run", *targets]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    runs = [line for line in output.splitlines() if "--level" in line]
    selected = [level for run in runs for level in parse_levels(re.search(r"--level (\S+)", run)[1])]
    assert sorted(selected) == levels
    assert not [run for run in runs if "tests/" in run]
