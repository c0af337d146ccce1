"""After an outage, the cluster converges again within 30 simulated seconds."""

import pytest
from msgspec.structs import replace

from gossip.sim.actions import Crash, MassRestart, Move, Partition, Restart
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario

CONVERGENCE_LIMIT = 30.0
TEN_MINUTES = 600.0
UNTIL_REAPED = 120.0
"""Length of a partition, in seconds, that is ample for each side to fail and reap the other's members."""


def outages(n: int) -> dict[str, Scenario]:
    """Return the outage scenarios for `n` nodes. Convergence is timed from the end of the outage."""
    half = f"n{n // 2}..n{n - 1}"
    common = {"nodes": n, "seeds": 2, "settle": CONVERGENCE_LIMIT, "start": "agreed", "core": ("*",)}
    return {
        "partition of 10 minutes": Scenario(
            **common, duration=10.0 + TEN_MINUTES, acts=(Partition(at=10.0, one=(half,)),)
        ),
        "partition until members are forgotten": Scenario(
            **common,
            serf={"reconnect_timeout": 60.0, "reap_interval": 5.0},
            duration=10.0 + UNTIL_REAPED,
            acts=(Partition(at=10.0, one=(half,)),),
        ),
        "all seeds at new addresses": Scenario(
            **common, duration=10.0, acts=(Move(at=9.9, node="n0"), Move(at=9.9, node="n1"))
        ),
        "mass restart": Scenario(**common, duration=10.0, acts=(MassRestart(at=8.9, nodes=("*",)),)),
        "mass restart with snapshots, the seeds gone": Scenario(
            **common,
            duration=11.0,
            acts=(
                Crash(at=9.8, node="n0"),
                Crash(at=9.8, node="n1"),
                MassRestart(at=9.9, nodes=(f"n2..n{n - 1}",), snapshot=True),
            ),
        ),
        "restart at a new address": Scenario(**common, duration=10.0, acts=(Move(at=9.9, node=f"n{n - 1}"),)),
        "restart at the same address": Scenario(
            **common, duration=10.0, acts=(Restart(at=9.9, node=f"n{n - 1}"),)
        ),
    }


def convergence_time(scenario: Scenario, seed: int) -> float:
    """Return the seconds that the cluster took to converge. Fail if it exceeded the limit."""
    outcome = ScenarioRun(replace(scenario, seed=seed)).run()
    assert outcome.failure is None, f"{outcome.failure.rule}: {outcome.failure.detail}"
    return outcome.settled_after


@pytest.mark.parametrize("n", [6, pytest.param(24, marks=pytest.mark.system)])
@pytest.mark.parametrize("outage", outages(6))
def test_a_cluster_is_whole_again_within_30_seconds(outage, n):
    assert convergence_time(outages(n)[outage], seed=n) <= CONVERGENCE_LIMIT
