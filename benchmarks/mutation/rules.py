"""The balancer's rules, each with the change that switches it off."""

import tomllib
from dataclasses import dataclass
from pathlib import Path

from benchmarks.mutation.bugs import Bug


@dataclass(frozen=True)
class Rule(Bug):
    """A rule that is switched off; without `tests`, simulated sites are asked whether it is missed."""

    tests: str = ""


RULES = tuple(
    Rule(name, **fields)
    for name, fields in tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).items()
)
