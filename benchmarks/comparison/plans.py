"""The plans: the named trials that each make target runs, in order."""

from collections.abc import Collection, Mapping

from benchmarks.comparison.scenarios import OUTAGE_SECONDS
from benchmarks.comparison.trial import Trial
from gossip.errors import ConfigError

Plan = Mapping[str, Trial]

ALONE = Trial("alone", 1)
GUARD = Trial("guard", 8)
PLANS: dict[str, Plan] = {
    "bench": {
        "alone": ALONE,
        "broadcasts": Trial("broadcasts", 32),
        "haproxy": Trial("haproxy", 32),
        "large": Trial("large", 128),
        "power-loss": Trial("power_loss", 32),
        **{f"outage-{seconds}": Trial(f"outage_{seconds}", 32) for seconds in OUTAGE_SECONDS},
        "partition": Trial("partition", 8),
        "one-way": Trial("one_way", 8),
        "loss": Trial("loss", 8),
        **{f"crowd-{number}": Trial("crowd", 200) for number in (1, 2, 3)},
    },
    "converge": {"converge": Trial("converge", 8)},
    "bench-guard": {"alone-1": ALONE, "guard-1": GUARD, "alone-2": ALONE, "guard-2": GUARD},
}


def select(plan: Plan, names: Collection[str], agents: int | None) -> Plan:
    """Return the trials `names` of `plan`, or all if there are no names. `agents` resizes their clusters.

    Raises:
        ConfigError: a name is unknown, or no selected trial has a cluster to resize.
    """
    if unknown := [name for name in names if name not in plan]:
        raise ConfigError(f"unknown trial {unknown[0]!r}: choose from {', '.join(plan)}")
    selected = {name: plan[name] for name in names or plan}
    if agents is None:
        return selected
    resized = {name: Trial(trial.scenario, agents) for name, trial in selected.items() if trial != ALONE}
    if not resized:
        raise ConfigError("the trial 'alone' always has one agent: leave out --agents")
    return selected | resized
