"""A scenario: the cluster size, network and timed actions of a run, and their TOML file format.

A run has two phases, as in TigerBeetle's VOPR simulator:

1. The fault phase lasts `duration` seconds. The actions in `acts` are executed, and only the invariants that
   must hold at all times are checked.
2. Then all faults end. The hosts listed in `core` have `settle` seconds to converge on the real state of the
   cluster.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Literal

import msgspec
import tomli_w
from msgspec import Meta, Struct

from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.tags import encode_tags
from gossip.sim.actions import AnyAction, Names
from gossip.sim.cpu import Machine
from gossip.sim.network import LONGEST, Conditions, Latency, Seconds
from gossip.swim.config import SwimConfig
from gossip.system.safe_read import parse_toml
from gossip.wire.keyring import OVERHEAD

MAX_NODES = 4096
"""Maximum number of nodes in a scenario. All nodes and their member tables must fit into one process."""

SHORTEST_INTERVAL = 0.001
"""Minimum for interval parameters, in seconds. With shorter intervals, simulated time barely advances."""
MAX_COUNT = 1000
"""Maximum for parameters that are multipliers, or that count the members selected at one time."""

Profile = Literal["lan", "wan", "local"]

_RANGE = re.compile(r"n(\d+)\.\.n(\d+)")
_RENAMED = {"doubt_interval": "leave_recheck_interval"}
"""Maps the names of Serf parameters in scenario files of earlier versions to their current names."""


class Scenario(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """All the inputs that determine a run. The hosts are named n0, n1 and so on."""

    name: str = ""
    seed: int = 0
    nodes: Annotated[int, Meta(ge=1, le=MAX_NODES)] = 5
    profile: Profile = "lan"
    swim: dict[str, float] = {}  # SWIM parameters that override the profile
    serf: dict[str, float] = {}  # Serf parameters that override the defaults
    start: Literal["join", "agreed"] = "join"  # "join": through the seeds; "agreed": start converged
    spread: Seconds = 1.0  # the agents start at random times within this many seconds
    seeds: Annotated[int, Meta(ge=1)] = 1  # this many hosts, starting with n0, are the seeds
    retry_interval: Annotated[float, Meta(ge=SHORTEST_INTERVAL, le=LONGEST)] = 30.0
    tags: dict[str, dict[str, str]] = {}  # initial tags, keyed by host or by range of hosts
    clocks: Seconds = 0.0  # maximum offset between the hosts' clocks
    unix_time: Annotated[int, Meta(ge=0, le=2**32)] = 0  # what the wall clocks show at the start
    encrypt: bool = False
    compress: bool = True
    duration: Seconds = 60.0
    settle: Seconds = 600.0
    core: Names = ("*",)
    latency: Latency = Latency()
    network: Conditions = Conditions()
    machine: Machine = Machine()
    acts: tuple[AnyAction, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all hosts."""
        return tuple(f"n{number}" for number in range(self.nodes))

    @property
    def seed_names(self) -> tuple[str, ...]:
        """The names of the seed hosts."""
        return self.names[: self.seeds]

    def config(self) -> SerfConfig:
        """Return the protocol configuration that all nodes use."""
        base = msgspec.to_builtins(getattr(SwimConfig, self.profile)())
        base["packet_overhead"] = OVERHEAD if self.encrypt else 0
        swim = msgspec.convert(base | self.swim, SwimConfig, strict=False)
        serf = msgspec.convert({"skip_old_events": True, **self.serf}, SerfConfig, strict=False)
        return msgspec.structs.replace(serf, swim=swim)

    def expand(self, names: Iterable[str]) -> tuple[str, ...]:
        """Expand ranges and ``*`` in `names`. Return the host names in order and without duplicates."""
        wanted = {name: None for text in names for name in self._expand_one(text)}
        return tuple(name for name in self.names if name in wanted)

    def starting_tags(self) -> dict[str, dict[str, str]]:
        """Return the tags that the agent on each host announces when it starts."""
        tags = {name: {"host": name} for name in self.names}
        for names, given in self.tags.items():
            for name in self.expand((names,)):
                tags[name] |= given
        return tags

    def text(self) -> str:
        """Return the scenario as TOML."""
        return tomli_w.dumps(msgspec.to_builtins(self))

    def _expand_one(self, text: str) -> Iterator[str]:
        if text == "*":
            yield from self.names
        elif (match := _RANGE.fullmatch(text)) is not None:
            yield from self.names[int(match[1]) : int(match[2]) + 1]
        else:
            yield text


def read_scenario(text: str, source: str = "scenario") -> Scenario:
    """Parse and validate the TOML `text`. `source` names its origin in error messages.

    Raises:
        ConfigError: the scenario is invalid. The one-line message gives the source, the position and the
            problem.
    """
    try:
        scenario = msgspec.convert(parse_toml(text, source), Scenario)
    except msgspec.ValidationError as error:
        reason = str(error)
        raise ConfigError(f"{source}: {reason[:1].lower()}{reason[1:]}") from None
    scenario = msgspec.structs.replace(scenario, serf=_upgrade_serf_parameters(scenario.serf))
    _check(scenario, source)
    return scenario


def _upgrade_serf_parameters(serf: Mapping[str, float]) -> dict[str, float]:
    """Return the Serf parameters `serf`, with those of earlier versions converted to the current ones."""
    given = {_RENAMED.get(key, key): value for key, value in serf.items()}
    per_time = given.pop("buffered_per_time", None)
    if per_time is not None:
        # The old parameter limited the messages per Lamport time. The current one limits their total.
        times = given.get("buffered_times", SerfConfig().buffered_times)
        given.setdefault("buffered_messages", per_time * times)
    return given


def _check(scenario: Scenario, source: str) -> None:
    if scenario.seeds > scenario.nodes:
        raise ConfigError(f"{source}: seeds ({scenario.seeds}) must be at most nodes ({scenario.nodes})")
    _check_parameters("swim", scenario.swim, SwimConfig, source)
    _check_parameters("serf", scenario.serf, SerfConfig, source)
    known = frozenset(scenario.names)
    for where, name in _host_references(scenario):
        if name not in known and name != "*" and not _RANGE.fullmatch(name):
            last = scenario.names[-1]
            raise ConfigError(f"{source}: {where} names {name!r}; hosts are n0 to {last}, n1..n3, or *")
    for host, tags in scenario.starting_tags().items():
        try:
            encode_tags(tags)
        except LocalProtocolError as error:
            raise ConfigError(f"{source}: tags of {host}: {error}") from None
    for number, act in enumerate(scenario.acts):
        if act.at > scenario.duration:
            raise ConfigError(
                f"{source}: act {number} happens at {act.at:g}, after the duration ({scenario.duration:g})"
            )


def _check_parameters(table: str, given: Mapping[str, float], kind: type[Struct], source: str) -> None:
    for key in given:
        if key not in kind.__struct_fields__:
            raise ConfigError(f"{source}: {table}.{key} is not a protocol parameter")
    try:
        msgspec.convert(given, kind, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{source}: {table}: {error}") from None
    for key, value in given.items():
        low, high = _limits(key)
        if not low <= value <= high:
            raise ConfigError(f"{source}: {table}.{key} is {value:g}: expected {low:g} to {high:g}")


def _limits(key: str) -> tuple[float, float]:
    """Return the range of values for the parameter `key` within which a run can finish."""
    if key.endswith("_interval"):
        return SHORTEST_INTERVAL, LONGEST
    if key.endswith(("_mult", "_checks", "_nodes", "_max")):
        return (1 if key in ("awareness_max", "suspicion_max_mult") else 0), MAX_COUNT
    return (1 if key.startswith("max_") else 0), LONGEST


def _host_references(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Yield (position in the scenario, host name) for every host that the scenario refers to."""
    for name in scenario.core:
        yield "core", name
    for name in scenario.tags:
        yield "tags", name
    for number, act in enumerate(scenario.acts):
        single = [getattr(act, field, "") for field in ("node", "about", "to_address_of")]
        several = [getattr(act, field, ()) for field in ("nodes", "one", "other", "sources", "targets", "to")]
        for name in (*filter(None, single), *(name for names in several for name in names)):
            yield f"act {number}", name
