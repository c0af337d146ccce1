"""Builds and plays scenarios of sites with ``wait_for_server``."""

import pytest

from gossip.sim.actions import OperatorCommand
from gossip.sim.scenario import Scenario
from lb.sim.roles import BACKEND, BALANCER, POOL, WAIT_FOR_SERVER
from tests.unit.lb.sim.harness import play

AT, WAIT, NEVER = 8.0, 10.0, 100_000
WAITS = {WAIT_FOR_SERVER: f"{WAIT:g}s"}


def order(after, what):
    return OperatorCommand(at=round(AT + after, 2), what=what)


def site(*acts, pools=("web", "api"), **settings):
    """Return a site with the load balancer n0, and a server for each of `pools`. None is only a member."""
    servers = {f"n{number}": BACKEND | {POOL: pool} for number, pool in enumerate(pools, 1) if pool}
    return Scenario(
        nodes=1 + len(pools),
        start="agreed",
        retry_interval=5.0,
        tags={"n0": BALANCER | WAITS} | servers,
        duration=max(act.at for act in acts) + 2 * WAIT,
        acts=tuple(sorted(acts, key=lambda act: act.at)),
        **settings,
    )


def balancer_after(scenario):
    failure, fleet = play(scenario)
    assert failure is None, failure.detail
    return fleet.by_host["n0"]


def seeds(quick, total):
    return [*range(quick), *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(quick, total))]
