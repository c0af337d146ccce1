"""Loads rules.toml, which lists the load balancer's rules and the source change that disables each one."""

import tomllib
from dataclasses import dataclass
from pathlib import Path

from benchmarks.mutation.bugs import Bug


@dataclass(frozen=True)
class Rule(Bug):
    """A change that disables one rule. `tests` should then fail, or the simulator if `tests` is empty."""

    tests: str = ""


RULES = tuple(
    Rule(name, **fields)
    for name, fields in tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).items()
)
