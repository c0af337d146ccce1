"""Suite-wide setup: Hypothesis profiles, paths of external programs, and shared fixtures."""

from __future__ import annotations

import gc
import os
import signal
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import ceil, inf
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import trio
from hypothesis import HealthCheck, settings

from tests.support import abilities, profile
from tests.support.isolation import enter_private_network, keep_one_system_ca, skip_reverse_lookups
from tests.support.levels import UNIT_TESTS, Level, level_of, parse_levels, possible_levels
from tests.support.shares import SHARES, share_of
from tests.support.virtual_time import clock_that_waits_for_threads

if TYPE_CHECKING:
    from trio.testing import MockClock

    from tests.support.agents import Agents
    from tests.support.netns import Namespaces
    from tests.support.site import Site

PEERS = Path(__file__).resolve().parents[1] / ".peers"
"""Where ``make peers`` unpacks HAProxy, Serf and nginx. Programs already on the PATH take precedence."""
os.environ["PATH"] += f":{PEERS}/usr/sbin:{PEERS}/usr/bin"

_FIXED = settings(
    deadline=None, derandomize=True, print_blob=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("quick", _FIXED, max_examples=10)
settings.register_profile("test", _FIXED, max_examples=50)
settings.register_profile("ci", settings.get_profile("test"))  # Hypothesis selects this name if CI is set
settings.register_profile("soak", _FIXED, max_examples=1_000, derandomize=False)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "test"))

WORKERS_PER_CORE = 4
"""Most tests wait for other processes, so `-n auto` starts more workers than there are cores."""
MAX_WORKERS = 12
"""Each worker collects all tests of the run. More workers would also only wait for the longest file."""
CPU_QUOTA = Path("/sys/fs/cgroup/cpu.max")

UNWIND_TIME = 20
"""Seconds in which Trio must end its tasks after a test has timed out."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--level", type=parse_levels, help=f"run only these levels: {','.join(Level)}")
    parser.addoption("--share", type=int, help=f"run only this share of {SHARES}")
    parser.addoption("--isolate", action="store_true", help="give each worker its own namespaces")
    parser.addoption("--require-programs", action="store_true", help="fail a test whose program is missing")
    parser.addoption("--list-skipped", type=Path, help="append the skipped tests to this Markdown file")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--isolate"):
        enter_private_network()
        keep_one_system_ca()
    skip_reverse_lookups()
    _restore_signals()
    profile.install()
    for name in [name for name in os.environ if name.startswith(("GOSSIP_", "SERF_", "PYTHONUNBUFFERED"))]:
        del os.environ[name]  # the user's own settings would reach the programs under test


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int | None:
    """Choose the workers of `-n auto` for the cores that this process may use, also in a container."""
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None  # xdist reads the variable
    cores: float = len(os.sched_getaffinity(0))
    with suppress(OSError, ValueError):  # without a limit, the quota is "max"
        quota, period = map(int, CPU_QUOTA.read_text().split())
        cores = min(cores, quota / period)
    return min(ceil(WORKERS_PER_CORE * cores), MAX_WORKERS)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the garbage collector away from the ten thousand tests, which it would scan again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer() -> Iterator[None]:
    """Let Trio end its tasks when a test times out. A loop that is left running fails the following tests."""
    result = yield
    expire = signal.getsignal(signal.SIGALRM)

    def expire_inside_trio(*arguments: object) -> None:
        if not trio.lowlevel.in_trio_run():
            expire(*arguments)
        trio.lowlevel.current_trio_token().run_sync_soon(expire, *arguments)
        signal.signal(signal.SIGALRM, expire)
        signal.alarm(UNWIND_TIME)

    if callable(expire):
        signal.signal(signal.SIGALRM, expire_inside_trio)
    return result


def _restore_signals() -> None:
    """Let signals reach the tests' child processes even if pytest was started with these signals ignored.

    A shell ignores SIGINT and SIGQUIT for a background job, and nohup ignores SIGHUP. A child process
    inherits an ignored signal, whereas a handler is reset to the default action when the child executes a
    program.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            # This handler does nothing, so pytest itself still survives the signal.
            signal.signal(number, lambda _number, _frame: None)


@pytest.fixture(scope="session", autouse=True)
def _private_runtime_directory() -> Iterator[None]:
    """Give the agents of this run their own directory for saved holds, so that no run inherits a hold."""
    with tempfile.TemporaryDirectory(prefix="run-") as directory, pytest.MonkeyPatch.context() as patch:
        if original := os.environ.get("XDG_RUNTIME_DIR"):  # rootless container engines keep their state here
            for entry in Path(original).glob("*"):
                if not entry.name.startswith("gossip-holds-"):
                    Path(directory, entry.name).symlink_to(entry)
        patch.setenv("XDG_RUNTIME_DIR", directory)
        yield


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file that has no test of the chosen levels."""
    chosen = config.getoption("--level")
    is_test_file = collection_path.suffix == ".py" and collection_path.name.startswith("test_")
    if chosen and is_test_file and chosen.isdisjoint(possible_levels(collection_path)):
        return True
    return None


@pytest.hookimpl(tryfirst=True)  # before `-m` selects the tests
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the tests of the chosen levels. Soak tests run only if ``--level`` or ``-m`` names them."""
    chosen = config.getoption("--level") or frozenset(Level)
    wants_soak = config.getoption("--level") or "soak" in (config.getoption("-m") or "")
    selected, others = [], []
    for item in items:
        level = _level(item)
        if level is Level.SYSTEM:
            item.add_marker(pytest.mark.system)  # for `-m`, if the level follows from the test's needs
        if level is Level.SOAK and not wants_soak:
            item.add_marker(pytest.mark.skip(reason="long: run by `make soak`"))
        (selected if level in chosen else others).append(item)
    if (number := config.getoption("--share")) is not None:
        share = share_of({item.nodeid: _own_timeout(item) for item in selected}, number)
        others += [item for item in selected if item.nodeid not in share]
        selected = [item for item in selected if item.nodeid in share]
    config.hook.pytest_deselected(items=others)
    items[:] = selected
    _put_longest_first(items)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test whose needs the machine does not meet."""
    needs = _needs(item)
    if needs & {"haproxy", "serf"} and item.path.is_relative_to(UNIT_TESTS):
        pytest.fail("a unit test cannot use HAProxy or Serf: move it to tests/integration", pytrace=False)
    for need in sorted(needs):
        abilities.require(need, item.config)


def _level(item: pytest.Item) -> Level:
    return level_of(item.path, {marker.name for marker in item.iter_markers()} | _needs(item))


def _own_timeout(item: pytest.Item) -> float:
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker else 0


def _needs(item: pytest.Item) -> set[str]:
    named = {need for marker in item.iter_markers("needs") for need in marker.args}
    return named | {need for need in ("serf", "haproxy", "docker") if item.get_closest_marker(need)}


def _put_longest_first(items: list[pytest.Item]) -> None:
    """Run the slowest files first, so that no worker process is left with a slow file at the end.

    Files are ranked by their longest timeout, then by whether they use HAProxy or Serf, then by their number
    of tests. With `--no-loadscope-reorder`, the workers take the files in this order.
    """
    weights: dict[Path, tuple[float, bool, int]] = {}
    for item in items:
        if not item.get_closest_marker("skip"):
            early = item.get_closest_marker("early")
            timeout = early.args[0] if early else _own_timeout(item)
            waits = any(map(item.get_closest_marker, ("serf", "haproxy")))
            longest, did_wait, count = weights.get(item.path, (-inf, False, 0))
            weights[item.path] = max(longest, timeout), did_wait or waits, count + 1
    items.sort(key=lambda item: weights.get(item.path, (0, False, 0)), reverse=True)


@pytest.fixture
def autojump_clock(monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """Replace pytest-trio's fixture of this name with a clock that also waits for threads."""
    return clock_that_waits_for_threads(monkeypatch)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Agents]:
    """Provide a launcher for gossip and Serf agents."""
    from tests.support.agents import agents

    with agents(tmp_path) as started:
        yield started


@pytest.fixture
def net(tmp_path: Path) -> Iterator[Namespaces]:
    """Provide a launcher for agents in separate network namespaces."""
    from tests.support.netns import namespaces

    with namespaces(tmp_path) as made:
        yield made


@pytest.fixture
def scenario(tmp_path: Path) -> Callable[[str], str]:
    """Provide a function that writes a simulator scenario to a file and returns the path."""

    def write(text: str) -> str:
        path = tmp_path / "scenario.toml"
        path.write_text(text)
        return str(path)

    return write


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Provide an empty site, and stop its processes afterwards."""
    from tests.support.site import Site

    with Site(tmp_path) as started:
        yield started


@pytest.fixture
def show(request: pytest.FixtureRequest) -> Callable[[object], None]:
    """Provide a function that adds a measurement to the summary at the end of the run."""
    return lambda measurement: request.node.user_properties.append(("measurement", str(measurement)))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if path := terminalreporter.config.getoption("--list-skipped"):
        _list_skipped(terminalreporter.stats.get("skipped", []), path)
    for report in terminalreporter.getreports(""):  # the reports of the tests' set-up and teardown
        for name, value in getattr(report, "user_properties", ()):
            if report.when == "teardown" and name == "measurement":
                terminalreporter.write_line(f"{report.head_line}: {value}")


def _list_skipped(reports: list[pytest.TestReport], path: Path) -> None:
    """Append the skipped tests to the summary of a workflow's job, whose log nobody reads after a success."""
    counts = Counter()
    for report in reports:
        _, _, reason = report.longrepr
        counts[report.fspath, reason.removeprefix("Skipped: ")] += 1
    with path.open("a") as summary:
        for (file, reason), count in sorted(counts.items()):
            summary.write(f"- Not run: {count} of the tests in `{file}` ({reason})\n")
