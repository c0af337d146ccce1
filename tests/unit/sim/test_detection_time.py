"""Failure detection is faster than memberlist's, but does not fail agents that restart or pause briefly."""

from statistics import mean

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberFailed
from gossip.serf.members import MemberStatus
from gossip.sim.host import PauseMode
from gossip.sim.network import Conditions
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import Watcher, advance, agree, cluster_of, until

LAN = SerfConfig(swim=SwimConfig.lan())
MEMBERLIST_DEFAULTS = SerfConfig()
WARM_UP = 3.0
"""Seconds for each member to measure a few round-trip times."""

SEEDS = 3


def detection_time(config: SerfConfig, seed: int, *, machine: bool) -> float:
    """Return the seconds until all nodes of a 64-node cluster have marked a crashed member as failed."""
    cluster = cluster_of(64, config, seed=seed)
    advance(cluster, WARM_UP + seed / 10)
    cluster.crash(cluster.hosts["n7"], machine=machine)
    return until(cluster, lambda: agree(cluster, MemberStatus.FAILED, "n7"), within=60)


@pytest.mark.parametrize(
    "machine", [False, pytest.param(True, marks=pytest.mark.system)], ids=["refusing", "silent"]
)
def test_failure_detection_takes_at_most_60_percent_of_memberlists_time(machine):
    ours = mean(detection_time(LAN, seed, machine=machine) for seed in range(SEEDS))
    theirs = mean(detection_time(MEMBERLIST_DEFAULTS, seed, machine=machine) for seed in range(SEEDS))
    assert ours <= 0.6 * theirs


@settings(max_examples=30)
@given(
    seed=st.integers(0, 10_000),
    nodes=st.integers(2, 12),
    down=st.floats(0.0, 3.0),
    phase=st.floats(0.0, 1.0),
    loss=st.sampled_from([0.0, 0.1]),
)
def test_agent_that_restarts_within_three_seconds_is_never_marked_failed(seed, nodes, down, phase, loss):
    watcher = Watcher()
    cluster = cluster_of(
        nodes, seed=seed, watched_by=lambda _: [watcher], config=LAN, conditions=Conditions(loss=loss)
    )
    advance(cluster, WARM_UP + phase)
    host = cluster.hosts[f"n{nodes - 1}"]
    cluster.crash(host)
    advance(cluster, down)
    cluster.restart(host)
    advance(cluster, 15.0)
    assert not [effect for _, effect in watcher.told_effects if isinstance(effect, MemberFailed)]


@pytest.mark.parametrize("how", [pytest.param(PauseMode.IO, marks=pytest.mark.system), PauseMode.ALL])
def test_paused_agent_has_as_long_to_refute_as_in_memberlist(how):
    """The agent has 7.2 s of suspicion timeout, and needs 0.4 s to learn of the suspicion."""
    for seed in range(2):
        watcher = Watcher()
        cluster = cluster_of(64, LAN, seed=seed, watched_by=lambda _, watcher=watcher: [watcher])
        advance(cluster, WARM_UP)
        cluster.stall(cluster.hosts["n7"], how)
        advance(cluster, 7.0)
        cluster.resume(cluster.hosts["n7"])
        advance(cluster, 15.0)
        assert not [effect for _, effect in watcher.told_effects if isinstance(effect, MemberFailed)]
