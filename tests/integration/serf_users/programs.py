"""Runs a test once with Serf and once with gossip. Both must have the outcome that the test asserts."""

import pytest

from tests.support.agents import OURS, SERF

with_both = pytest.mark.parametrize(
    "program", [pytest.param(SERF, id="serf", marks=pytest.mark.serf), pytest.param(OURS, id="gossip")]
)
