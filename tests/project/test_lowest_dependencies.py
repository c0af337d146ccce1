"""Both programs and the library work with the lowest version of each dependency that the package allows."""

import os
import subprocess
import sys
import tomllib

import pytest

from tests.support.paths import ROOT

TESTS = (
    "tests/integration/library",
    "tests/integration/agent/test_event_handlers.py",
    "tests/integration/lb/test_config.py",
    "tests/unit/lb/render/test_site_settings.py",
    "tests/unit/settings/test_flag_names.py",
    "tests/unit/wire",
)
IMPORT_EVERYTHING = """
import gossip, importlib, lb, pkgutil
for package in (gossip, lb):
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
"""


def requirements():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = [each for extra in project["optional-dependencies"].values() for each in extra]
    return project["dependencies"] + extras


def test_every_dependency_has_a_lowest_version():
    assert [each for each in requirements() if ">=" not in each] == []


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_lowest_versions_pass_the_tests_that_use_them(tmp_path):
    lowest = [each.replace(">=", "==") for each in requirements()]
    install = [sys.executable, "-m", "pip", "install", "-q", "--no-compile", f"--target={tmp_path}", *lowest]
    subprocess.run(install, check=True)
    environment = os.environ | {"PYTHONPATH": str(tmp_path), "HYPOTHESIS_PROFILE": "quick"}
    for arguments in (
        ["-c", IMPORT_EVERYTHING],
        ["-m", "pytest", "-q", "-m", "not (system or soak)", *TESTS],
    ):
        subprocess.run([sys.executable, *arguments], cwd=ROOT, env=environment, check=True)
