"""For the whole suite: Hypothesis profiles, the real peers, and fixtures that several directories use."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, settings

if TYPE_CHECKING:
    from tests.support.agents import Agents
    from tests.support.netns import Namespaces

PEERS = Path(__file__).resolve().parents[1] / ".peers"
"""Where ``make peers`` unpacks HAProxy, Serf and nginx. A program that is already on the PATH comes first."""
os.environ["PATH"] += f":{PEERS}/usr/sbin:{PEERS}/usr/bin"

settings.register_profile("dev", max_examples=50, deadline=None)
settings.register_profile("quick", max_examples=10, deadline=None, derandomize=True)
settings.register_profile(
    "ci",
    max_examples=100,  # each time the same ones; `make soak` draws new ones
    deadline=None,
    derandomize=True,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile("soak", max_examples=20_000, deadline=None, print_blob=True)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci" if os.environ.get("CI") else "dev"))


def pytest_configure() -> None:
    """Let interrupts reach tests and their children in a run that was started in the background too.

    A shell starts such a run with SIGINT ignored. Children inherit that, but not a handler.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Skip, loudly, what needs a program that is not here; leave `soak` to those who ask for it."""
    from tests.e2e.containers.engine import missing

    wants_soak = "soak" in (config.getoption("-m") or "")
    lacks_engine = any(item.get_closest_marker("docker") for item in items) and missing()
    for item in items:
        for program in ("serf", "haproxy"):
            if item.get_closest_marker(program) and not shutil.which(program):
                item.add_marker(pytest.mark.skip(reason=f"{program} IS NOT INSTALLED: run make peers"))
        if lacks_engine and item.get_closest_marker("docker"):
            item.add_marker(pytest.mark.skip(reason=lacks_engine))
        if item.get_closest_marker("soak") and not wants_soak:
            item.add_marker(pytest.mark.skip(reason="long: run by `make soak`"))
    _put_longest_first(items)


def _put_longest_first(items: list[pytest.Item]) -> None:
    """Begin with the files that may take longest, lest one process is left with them at the end.

    How long that is, their time-outs say, then whether they wait for real programs, and then their number of
    tests. With `--no-loadscope-reorder`, processes take files in this order.
    """
    weights: dict[Path, tuple[float, bool, int]] = {}
    for item in items:
        if not item.get_closest_marker("skip"):
            limit = item.get_closest_marker("early") or item.get_closest_marker("timeout")
            waits = any(map(item.get_closest_marker, ("serf", "haproxy")))
            longest, did_wait, count = weights.get(item.path, (0, False, 0))
            weights[item.path] = max(longest, limit.args[0] if limit else 0), did_wait or waits, count + 1
    items.sort(key=lambda item: weights.get(item.path, (0, False, 0)), reverse=True)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Agents]:
    """Hand out agents, ours and Serf's."""
    from tests.support.agents import agents

    with agents(tmp_path) as started:
        yield started


@pytest.fixture
def net(tmp_path: Path) -> Iterator[Namespaces]:
    """Hand out agents in network namespaces of their own."""
    from tests.support.netns import namespaces

    with namespaces(tmp_path) as made:
        yield made


@pytest.fixture
def scenario(tmp_path: Path) -> Callable[[str], str]:
    """Write a scenario for the simulator to a file, and return its path."""

    def write(text: str) -> str:
        path = tmp_path / "scenario.toml"
        path.write_text(text)
        return str(path)

    return write
