"""Draws a small site and its story from a seed: deploys, orders and faults, at once or after a pause."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gossip.sim.actions import Link, OperatorCommand, Partition, PauseAgent
from gossip.sim.network import Conditions
from gossip.sim.scenario import Scenario
from gossip.sim.swarm import check_size
from lb.sim.roles import BACKEND, BALANCER, CONTAINER_HOST, CONTAINER_POOLS, POOL, POOLS, UNLABELLED

if TYPE_CHECKING:
    from gossip.sim.actions import AnyAction

LAST = 60.0
"""Seconds until the last step at the latest."""
END = 20.0
"""Seconds after the last step in which its consequences are watched."""
BEGIN = 8.0
"""Seconds until the site is complete, and its story begins."""
MOST_SERVERS = 3
"""Of one backend."""
MOST_STEPS = 10
PAUSES = (0.0, 0.5, 3.0, 10.0)
"""The longest pauses before the next step."""
PORTS = ("8000", "8001")
REUSE_SHARE = 0.5
"""The share of sites in which addresses and ports change hands."""
CONTAINER_PORTS = ("32768", "32769", "32770")


def generate(seed: int, most_nodes: int) -> Scenario:
    """Return the site of `seed`, with at most `most_nodes` hosts."""
    check_size(most_nodes)
    scenario = _Story(seed, most_nodes).scenario()
    rng = Random(f"reuse/{seed}")
    if scenario.nodes < most_nodes and rng.random() < REUSE_SHARE:
        return _with_reuse(scenario, rng)
    return scenario


def _with_reuse(scenario: Scenario, rng: Random) -> Scenario:
    """Return `scenario` with a container host, and with actions that give an address to another service."""
    container_host = f"n{scenario.nodes}"
    servers = [name for name, tags in scenario.tags.items() if POOL in tags]
    last = scenario.duration - END
    acts = [*scenario.acts, *_recreate(container_host, 1.0, rng)]
    for _ in range(rng.randint(1, 3)):
        at, down = round(rng.uniform(BEGIN, last), 2), _seconds(rng)
        orders = {
            "switch": f"switch {rng.choice(servers)} {rng.choice(POOLS)} {down}",
            "reuse": f"reuse {rng.choice(servers)} {down} {_seconds(rng)}",
            "agent": f"{rng.choice(('restart-agent', 'kill-agent'))} {container_host} {down}",
        }
        kind = rng.choice(("recreate", "recreate", *orders))
        acts += (
            _recreate(container_host, at, rng)
            if kind == "recreate"
            else [OperatorCommand(at=at, what=orders[kind])]
        )
    return replace(
        scenario,
        nodes=scenario.nodes + 1,
        tags=scenario.tags | {container_host: CONTAINER_HOST},
        acts=tuple(sorted(acts, key=lambda act: act.at)),
    )


def _recreate(host: str, at: float, rng: Random) -> list[OperatorCommand]:
    """Return the actions of ``compose down; compose up``: any service may get any port afterwards."""
    services = rng.choices((*CONTAINER_POOLS, UNLABELLED), k=len(CONTAINER_PORTS))
    up_at = round(at + _seconds(rng), 2)
    return [OperatorCommand(at=at, what=f"stop-container {host} {port}") for port in CONTAINER_PORTS] + [
        OperatorCommand(at=up_at, what=f"start-container {host} {port} {service}")
        for port, service in zip(CONTAINER_PORTS, services, strict=True)
    ]


def _seconds(rng: Random) -> float:
    return round(rng.choice(PAUSES) * rng.random(), 2)


class _Story:
    def __init__(self, seed: int, most_nodes: int) -> None:
        self._seed = seed
        self._rng = rng = Random(f"site/{seed}")
        roles = [BALANCER] * rng.choice((1, 1, 2))
        for pool in POOLS:
            roles += [BACKEND | {POOL: pool}] * rng.randint(1, MOST_SERVERS)
        self._roles = dict(zip((f"n{i}" for i in range(max(3, most_nodes))), roles, strict=False))
        self._servers = [name for name, role in self._roles.items() if role is not BALANCER]
        self._balancers = [name for name, role in self._roles.items() if role is BALANCER]

    def scenario(self) -> Scenario:
        rng = self._rng
        acts: list[AnyAction] = []
        at = BEGIN
        for _ in range(rng.randint(1, MOST_STEPS)):
            at += rng.choice(PAUSES) * rng.random()
            if at > LAST:
                break
            acts += self._step(round(at, 2))
        return Scenario(
            name=f"site {self._seed}",
            seed=self._seed,
            nodes=len(self._roles),
            tags=self._roles,
            start="agreed",
            seeds=min(3, len(self._roles)),
            retry_interval=5.0,
            profile=rng.choice(("lan", "local")),
            network=Conditions(loss=rng.choice((0.0, 0.0, 0.02, 0.1))),
            duration=max(act.at for act in acts) + END,
            acts=tuple(sorted(acts, key=lambda act: act.at)),
        )

    def _step(self, at: float) -> list[AnyAction]:
        rng = self._rng
        kinds = {
            "restart": 6, "restart-agent": 6, "deploy": 4, "upgrade": 4, "kill": 2, "kill-agent": 2,
            "kill-server": 1, "replace": 2, "port": 1, "drain": 2, "reload": 2, "restart-haproxy": 1,
            "balancer": 2, "fault": 3,
        }  # fmt: skip
        verb = rng.choices(list(kinds), list(kinds.values()))[0]
        host, down, warm = rng.choice(self._servers), _seconds(rng), _seconds(rng)
        balancer = rng.choice(self._balancers)
        match verb:
            case "fault":
                return [self._fault(at)]
            case "balancer":
                return [OperatorCommand(at=at, what=f"{rng.choice(('restart', 'kill'))} {balancer} {down} 0")]
            case "deploy":
                words = f"{rng.choice(POOLS)} {down} {warm}"
            case "upgrade":
                words = f"{rng.choice(POOLS)} {down}"
            case "restart" | "kill":
                words = f"{host} {down} {warm}"
            case "replace":
                words = f"{host} {down} {warm}" + rng.choice(("", f" {rng.choice(self._servers)}"))
            case "port":
                words = f"{host} {rng.choice(PORTS)} {warm}"
            case "reload" | "restart-haproxy":
                words = balancer
            case "drain":
                later = round(at + _seconds(rng) * 5, 2)
                return [
                    OperatorCommand(at=at, what=f"drain {host}"),
                    OperatorCommand(at=later, what=f"undrain {host}"),
                ]
            case _:
                words = f"{host} {down}"
        return [OperatorCommand(at=at, what=f"{verb} {words}")]

    def _fault(self, at: float) -> AnyAction:
        rng = self._rng
        host, lasts = (
            rng.choice([*self._servers, *self._balancers]),
            0.1 + _seconds(rng) * rng.choice((1, 4)),
        )
        kind = rng.choice(("freeze", "partition", "gossip", "loss"))
        if kind == "freeze":
            return PauseAgent(at=at, node=host, lasts=lasts, freeze=True)
        if kind == "partition":
            return Partition(at=at, one=(host,), lasts=lasts)
        lost = Conditions(loss=1.0, only="udp") if kind == "gossip" else Conditions(loss=0.5)
        return Link(at=at, sources=(host,), both_ways=True, conditions=lost, lasts=lasts)
