"""Every fuzz target reads its own seeds, so that a changed interface shows before `make fuzz` runs."""

from contextlib import suppress

import pytest

from tests.fuzz import agent, balancer, core  # noqa: F401 - they fill the table of targets
from tests.fuzz.target import TARGETS

pytestmark = pytest.mark.system


@pytest.mark.parametrize("name", TARGETS)
def test_seeds_raise_only_the_declared_errors(name: str) -> None:
    target = TARGETS[name]
    seeds = target.seeds()
    assert seeds
    for seed in seeds:
        with suppress(*target.refusals):
            target.read(seed)
