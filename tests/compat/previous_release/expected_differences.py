"""A pytest plugin: the tests in differences.toml, next to this file, must fail.

The plugin runs among the previous release's tests, so it imports nothing from ``tests``.
"""

import tomllib
from pathlib import Path

import pytest

FILE = Path(__file__).with_name("differences.toml")
REASONS = ("corrects", "internal", "upgrade")


def read_differences() -> dict[str, str]:
    """Return the reason for each listed test."""
    differences = {}
    for entry in tomllib.loads(FILE.read_text()).get("difference", ()):
        reasons = [f"{key}: {entry[key]}" for key in REASONS if entry.get(key)]
        if len(reasons) != 1:
            raise pytest.UsageError(f"{FILE.name}: give {entry['tests']} one of {REASONS}")
        differences |= dict.fromkeys(entry["tests"], reasons[0])
    return differences


DIFFERENCES = read_differences()


def pytest_configure(config: pytest.Config) -> None:
    for test in DIFFERENCES:
        file, _, function = test.partition("[")[0].partition("::")
        path = config.rootpath / file
        if not path.is_file() or (function and f"def {function}(" not in path.read_text()):
            raise pytest.UsageError(f"{FILE.name}: the release has no test {test}: remove the entry")


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Skip a listed file that cannot be imported."""
    report = yield
    if report.failed and collector.nodeid in DIFFERENCES:
        report.outcome = "skipped"
        report.longrepr = (str(collector.path), 0, DIFFERENCES[collector.nodeid])
    return report


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        names = (item.nodeid, item.nodeid.partition("[")[0], item.nodeid.partition("::")[0])
        if listed := [name for name in names if name in DIFFERENCES]:
            item.add_marker(pytest.mark.xfail(reason=DIFFERENCES[listed[0]], strict=True))
