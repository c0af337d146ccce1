"""Generates a random scenario from a seed: a small site with deploys, operator commands and faults."""

from random import Random

from msgspec.structs import replace

from gossip.sim.actions import AnyAction, Link, OperatorCommand, Partition, PauseAgent
from gossip.sim.network import Conditions
from gossip.sim.scenario import Scenario
from gossip.sim.swarm import check_size
from lb.sim.roles import BACKEND, BALANCER, CONTAINER_HOST, CONTAINER_POOLS, POOL, POOLS, UNLABELLED

LAST_STEP_AT = 60.0
"""The latest time for a step, in seconds."""
OBSERVATION_TIME = 20.0
"""Seconds for which the scenario continues after the last step, so that its consequences show."""
FIRST_STEP_AT = 8.0
"""Seconds that the site gets to start up before the first step."""
MAX_SERVERS = 3
"""The maximum number of servers per backend."""
MAX_STEPS = 10
MAX_DELAYS = (0.0, 0.5, 3.0, 10.0)
"""Upper bounds for a random delay, in seconds. Each delay uses one of them, chosen at random."""
PORTS = ("8000", "8001")
REUSE_SHARE = 0.5
"""The fraction of scenarios in which another service takes over an address or a port."""
CONTAINER_PORTS = ("32768", "32769", "32770")


def generate(seed: int, max_nodes: int) -> Scenario:
    """Return the scenario for `seed`, with at most `max_nodes` hosts."""
    check_size(max_nodes)
    scenario = _ScenarioBuilder(seed, max_nodes).scenario()
    rng = Random(f"reuse/{seed}")
    if scenario.nodes < max_nodes and rng.random() < REUSE_SHARE:
        return _with_reuse(scenario, rng)
    return scenario


def _with_reuse(scenario: Scenario, rng: Random) -> Scenario:
    """Return `scenario` with a container host, and with actions that give an address to another service."""
    container_host = f"n{scenario.nodes}"
    servers = [name for name, tags in scenario.tags.items() if POOL in tags]
    last = scenario.duration - OBSERVATION_TIME
    acts = [*scenario.acts, *_recreate(container_host, 1.0, rng)]
    for _ in range(rng.randint(1, 3)):
        at, downtime = round(rng.uniform(FIRST_STEP_AT, last), 2), _random_delay(rng)
        commands = {
            "switch": f"switch {rng.choice(servers)} {rng.choice(POOLS)} {downtime}",
            "reuse": f"reuse {rng.choice(servers)} {downtime} {_random_delay(rng)}",
            "agent": f"{rng.choice(('restart-agent', 'kill-agent'))} {container_host} {downtime}",
        }
        kind = rng.choice(("recreate", "recreate", *commands))
        acts += (
            _recreate(container_host, at, rng)
            if kind == "recreate"
            else [OperatorCommand(at=at, what=commands[kind])]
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
    up_at = round(at + _random_delay(rng), 2)
    return [OperatorCommand(at=at, what=f"stop-container {host} {port}") for port in CONTAINER_PORTS] + [
        OperatorCommand(at=up_at, what=f"start-container {host} {port} {service}")
        for port, service in zip(CONTAINER_PORTS, services, strict=True)
    ]


def _random_delay(rng: Random) -> float:
    return round(rng.choice(MAX_DELAYS) * rng.random(), 2)


class _ScenarioBuilder:
    def __init__(self, seed: int, max_nodes: int) -> None:
        self._seed = seed
        self._rng = rng = Random(f"site/{seed}")
        roles = [BALANCER] * rng.choice((1, 1, 2))
        for pool in POOLS:
            roles += [BACKEND | {POOL: pool}] * rng.randint(1, MAX_SERVERS)
        self._roles = dict(zip((f"n{i}" for i in range(max(3, max_nodes))), roles, strict=False))
        self._servers = [name for name, role in self._roles.items() if role is not BALANCER]
        self._balancers = [name for name, role in self._roles.items() if role is BALANCER]

    def scenario(self) -> Scenario:
        rng = self._rng
        acts: list[AnyAction] = []
        at = FIRST_STEP_AT
        for _ in range(rng.randint(1, MAX_STEPS)):
            at += rng.choice(MAX_DELAYS) * rng.random()
            if at > LAST_STEP_AT:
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
            duration=max(act.at for act in acts) + OBSERVATION_TIME,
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
        host, downtime, startup_time = rng.choice(self._servers), _random_delay(rng), _random_delay(rng)
        balancer = rng.choice(self._balancers)
        match verb:
            case "fault":
                return [self._fault(at)]
            case "balancer":
                return [
                    OperatorCommand(at=at, what=f"{rng.choice(('restart', 'kill'))} {balancer} {downtime} 0")
                ]
            case "deploy":
                arguments = f"{rng.choice(POOLS)} {downtime} {startup_time}"
            case "upgrade":
                arguments = f"{rng.choice(POOLS)} {downtime}"
            case "restart" | "kill":
                arguments = f"{host} {downtime} {startup_time}"
            case "replace":
                arguments = f"{host} {downtime} {startup_time}" + rng.choice(
                    ("", f" {rng.choice(self._servers)}")
                )
            case "port":
                arguments = f"{host} {rng.choice(PORTS)} {startup_time}"
            case "reload" | "restart-haproxy":
                arguments = balancer
            case "drain":
                later = round(at + _random_delay(rng) * 5, 2)
                return [
                    OperatorCommand(at=at, what=f"drain {host}"),
                    OperatorCommand(at=later, what=f"undrain {host}"),
                ]
            case _:
                arguments = f"{host} {downtime}"
        return [OperatorCommand(at=at, what=f"{verb} {arguments}")]

    def _fault(self, at: float) -> AnyAction:
        rng = self._rng
        host, lasts = (
            rng.choice([*self._servers, *self._balancers]),
            0.1 + _random_delay(rng) * rng.choice((1, 4)),
        )
        kind = rng.choice(("freeze", "partition", "gossip", "loss"))
        if kind == "freeze":
            return PauseAgent(at=at, node=host, lasts=lasts, freeze=True)
        if kind == "partition":
            return Partition(at=at, one=(host,), lasts=lasts)
        lost = Conditions(loss=1.0, only="udp") if kind == "gossip" else Conditions(loss=0.5)
        return Link(at=at, sources=(host,), both_ways=True, conditions=lost, lasts=lasts)
