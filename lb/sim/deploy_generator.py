"""Generates a random scenario from a seed: overlapping runs of ``gossip deploy``, bad releases and faults."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from gossip.drain.holds import Phase
from gossip.drain.protocol import TAG, VERSION
from gossip.serf.tags import SERVICE
from gossip.sim.actions import Link, OperatorCommand, Partition
from gossip.sim.network import Conditions
from gossip.sim.scenario import Scenario
from gossip.sim.swarm import check_size
from lb.sim.deploys import DEPLOYING_HOST, LONG_DRAIN_TIMEOUT
from lb.sim.generator import generate
from lb.sim.roles import BACKEND, BALANCER, OUTLIVES, POOL, POOLS
from lb.sim.servers import Release

if TYPE_CHECKING:
    from gossip.sim.actions import AnyAction

DEPLOY_SEED_INTERVAL = 3
"""One in so many seeds is a deploy scenario."""
FIRST_DEPLOY_AT = 5.0
SERVER_COUNTS = (1, 2, 2, 3, 3, 4, 4, 8)
"""The sizes of the backend. With eight servers, two deploys may run at a time."""
TYPICAL_DEPLOY_TIME = 5.0
"""Seconds per deploy over which the faults are spread."""
TIME_PER_DEPLOY, RECOVERY_TIME = 20.0, 60.0
"""Seconds after which the deploys must have ended: for each deploy, and once more if anything goes wrong."""
COMMAND_TIMES, STARTUP_TIMES = (0.1, 1.0, 4.0), (0, 0, 2)
SLOW_SHARE, SLOW_COMMAND_TIME = 0.2, 45.0
"""The fraction of scenarios with a command that outlasts the failure detection, and its duration."""
PATIENT_SHARE = 0.3
"""The fraction of scenarios whose deploys have `LONG_DRAIN_TIMEOUT`."""
MAX_FAULTS = 4
AIMED_SHARE = 0.6
"""The fraction of faults that begin within a second after some deploy has entered a certain phase."""
MAX_OUTAGES = (0.5, 3.0, 12.0, 40.0)
"""Upper bounds for the duration of a fault, in seconds. Each fault uses one of them, chosen at random."""


def generate_any(seed: int, max_nodes: int) -> Scenario:
    """Return the scenario of ``gossip-lb sim swarm`` for `seed`, with at most `max_nodes` hosts."""
    is_deploy = seed % DEPLOY_SEED_INTERVAL == DEPLOY_SEED_INTERVAL - 1
    return (generate_deploys if is_deploy else generate)(seed, max_nodes)


def generate_deploys(seed: int, max_nodes: int) -> Scenario:
    """Return the deploy scenario for `seed`, with at most `max_nodes` hosts."""
    check_size(max_nodes)
    rng = Random(f"deploys/{seed}")
    balancers = [f"n{i}" for i in range(rng.choice((1, 2, 2)))]
    nodes = min(max(3, max_nodes), len(balancers) + rng.choice(SERVER_COUNTS))
    servers = [f"n{i}" for i in range(len(balancers), nodes)]
    server_tags = rng.choice((BACKEND, {SERVICE + POOLS[0]: BACKEND["port"]})) | {POOL: POOLS[0]} | OUTLIVES
    release = rng.choice((Release.GOOD, rng.choice(list(Release))))
    slow_time = SLOW_COMMAND_TIME if rng.random() < SLOW_SHARE else 0.0
    is_patient = len(servers) < max(SERVER_COUNTS) and rng.random() < PATIENT_SHARE
    flags = " check" * (rng.random() < 0.5) + " soak" * (release is Release.ERRORS or rng.random() < 0.2)
    acts: list[AnyAction] = [*_deploys(servers, release, slow_time, flags + " patient" * is_patient, rng)]
    count = len(acts)
    for _ in range(rng.choice((0, 1, 2, MAX_FAULTS))):
        at = round(FIRST_DEPLOY_AT - 1 + rng.random() * TYPICAL_DEPLOY_TIME * rng.randint(1, count), 2)
        acts.append(_fault(at, servers, balancers, rng))
    loss = rng.choice((0.0, 0.0, 0.02, 0.1))
    is_healthy = release is Release.GOOD and len(acts) == count and loss < 0.1
    end = max(act.at for act in acts) + TIME_PER_DEPLOY * count + (0.0 if is_healthy else RECOVERY_TIME)
    end += slow_time + (LONG_DRAIN_TIMEOUT * count if is_patient and not is_healthy else 0.0)
    acts.append(OperatorCommand(at=end, what=f"expect-deploys {'succeeded' if is_healthy else 'ended'}"))
    return Scenario(
        name=f"deploys {seed}",
        seed=seed,
        nodes=nodes,
        tags=dict.fromkeys(balancers, BALANCER | {TAG: VERSION}) | dict.fromkeys(servers, server_tags),
        start="agreed",
        seeds=min(3, nodes),
        retry_interval=5.0,
        clocks=rng.choice((0.0, 30.0)),
        network=Conditions(loss=loss),
        duration=end,
        acts=tuple(sorted(acts, key=lambda act: act.at)),
    )


def _deploys(
    servers: list[str], release: Release, slow_time: float, flags: str, rng: Random
) -> list[OperatorCommand]:
    """Return deploys of `release` to all or some `servers`, and further deploys of a good release.

    The command of the first deploy takes `slow_time` seconds, unless that is 0.
    """
    spread = rng.choice((0.0, 0.0, 1.0, 10.0))
    hosts = rng.choice((servers, rng.sample(servers, rng.randint(1, len(servers)))))
    starts = [(spread * rng.random(), host, release) for host in hosts]
    starts += [  # a second deploy on the same host, or a rollback
        (rng.choice((0.0, 5.0, 30.0)) * rng.random(), rng.choice(hosts), Release.GOOD)
        for _ in range(rng.randint(0, 2))
    ]
    times = [slow_time or rng.choice(COMMAND_TIMES), *rng.choices(COMMAND_TIMES, k=len(starts) - 1)]
    return [
        OperatorCommand(
            at=round(FIRST_DEPLOY_AT + delay, 2),
            what=f"gossip-deploy {host} {version} {time} {rng.choice(STARTUP_TIMES)}{flags}",
        )
        for (delay, host, version), time in zip(sorted(starts), times, strict=True)
    ]


def _fault(at: float, servers: list[str], balancers: list[str], rng: Random) -> AnyAction:
    server, balancer = rng.choice(servers), rng.choice(balancers)
    either, lasts = rng.choice((server, balancer)), round(0.1 + rng.choice(MAX_OUTAGES) * rng.random(), 2)
    is_aimed = rng.random() < AIMED_SHARE
    target = DEPLOYING_HOST if is_aimed else server
    commands = (
        f"restart-agent {target} {lasts}",
        f"kill-agent {target} {lasts}",
        f"kill-server {server} {lasts}",
        f"isolate {target} {lasts}",
        f"isolate {balancer} {lasts}",
        f"restart {balancer} {lasts} 0",
        f"kill {balancer} {lasts} 0",
        f"reload {balancer}",
        f"restart-haproxy {balancer}",
        f"kill-deploy {target}",
        f"stop-deploy {target}",
    )
    if is_aimed:
        trigger = f"in-phase {rng.choice(list(Phase))} {round(rng.random() ** 2, 2)}"
        return OperatorCommand(at=rng.choice((0.0, at)), what=f"{trigger} {rng.choice(commands)}")
    lost = rng.choice((Conditions(loss=1.0, only="udp"), Conditions(loss=0.5)))
    faults: list[AnyAction] = [
        Partition(at=at, one=rng.choice(((either,), (server, balancer))), lasts=lasts),
        Link(at=at, sources=(either,), both_ways=True, conditions=lost, lasts=lasts),
        *(OperatorCommand(at=at, what=what) for what in commands),
    ]
    return rng.choice(faults)
