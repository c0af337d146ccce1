"""Generates a random scenario from a seed: overlapping runs of ``gossip deploy``, bad releases and faults."""

from random import Random

from msgspec.structs import replace

from gossip.deploy.soak import MAX_EXTENSION
from gossip.drain.holds import Phase
from gossip.drain.protocol import TAG, VERSION
from gossip.drain.turns import DEFAULT_MAX_UNAVAILABLE, deploy_limit
from gossip.serf.tags import SERVICE
from gossip.sim.actions import AnyAction, Link, OperatorCommand, Partition
from gossip.sim.network import Conditions
from gossip.sim.scenario import Scenario
from gossip.sim.swarm import check_size
from lb.sim.deploys import DEPLOYING_HOST, LONG_DRAIN_TIMEOUT, NAMED, STEP_TIMEOUT
from lb.sim.generator import generate
from lb.sim.roles import (
    BACKEND,
    BALANCER,
    COOKIE,
    OUTLIVES,
    POOL,
    POOLS,
    WAIT_FOR_SERVER,
    Cookie,
    is_balancer,
)
from lb.sim.servers import Release

DEPLOY_SEED_INTERVAL = 3
"""One in so many seeds is a deploy scenario."""
WAITS = ("0s", "", "", "10s", "30s")
"""The values of ``wait_for_server``. The empty value is the default."""
SLOW_REQUEST_SHARES = (0.05, 0.5)
"""The fractions of slow requests. With few, leaves are quick. With many, an early stop aborts one."""
IDLE_TIME, FULL_LENGTH_SHARE = 10.0, 0.1
"""The idle seconds after which a deploy scenario ends, and the fraction of scenarios that continue anyway."""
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
RELEASES = tuple(Release)
"""The releases of a rollout. Adding one changes the scenario of every seed."""
NAMED_SHARE = 0.7
"""The fraction of scenarios whose deploys have ``--release``."""
RUNNER_SHARE = 0.4
"""The fraction of scenarios in which a runner with few slots starts the deploys, and may retry them."""
REPLACED_SHARE = 0.15
"""The fraction of scenarios in which a deploying host is terminated, and another one joins and deploys."""
JOIN_DELAY = 40.0
"""Seconds from the first deploy until the replacement of a terminated host joins."""
FOREVER = 100_000
NEW, OLD = "v2", "v1"
"""The names of the release that is rolled out, and of the good release that may overlap with it."""
MAX_FAULTS = 4
AIMED_SHARE = 0.6
"""The fraction of faults that begin within a second after some deploy has entered a certain phase."""
MAX_OUTAGES = (0.5, 3.0, 12.0, 40.0)
"""Upper bounds for the duration of a fault, in seconds. Each fault uses one of them, chosen at random."""
OUTAGE_SHARE, DATABASE_OUTAGES = 0.4, (1.0, 4.0, 4.0, 2 * STEP_TIMEOUT, 4 * STEP_TIMEOUT)
"""The fraction of scenarios in which the database of all hosts fails, and for how many seconds."""
ERROR_SHARES = (0.0, 0.0, 0.0, 0.001, 0.05, 0.2)
"""The fractions of requests that fail on every host and with every release."""
IMPATIENT_SHARE, CLIENT_TIMEOUT = 0.2, 2.0
"""The fraction of scenarios whose clients give up, and after how many seconds."""
HOST_FAULTS = (Release.ERRORS, Release.STALLS, Release.CLOSES, Release.TRUNCATES)
"""The ways in which one host fails requests behind a health check that passes."""


def generate_any(seed: int, max_nodes: int) -> Scenario:
    """Return the scenario of ``gossip-lb sim swarm`` for `seed`, with at most `max_nodes` hosts."""
    is_deploy = seed % DEPLOY_SEED_INTERVAL == DEPLOY_SEED_INTERVAL - 1
    scenario = (generate_deploys if is_deploy else generate)(seed, max_nodes)
    rng = Random(f"settings/{seed}")
    settings = {TAG: VERSION, COOKIE: rng.choice(list(Cookie)).value, WAIT_FOR_SERVER: rng.choice(WAITS)}
    tags = {name: each | settings if is_balancer(each) else each for name, each in scenario.tags.items()}
    commands = []
    if not is_deploy:
        commands.append(f"slow-requests {rng.choice(SLOW_REQUEST_SHARES)}")
    elif rng.random() >= FULL_LENGTH_SHARE:
        commands.append(f"end-when-idle {IDLE_TIME}")
    acts = (*(OperatorCommand(at=0.0, what=what) for what in commands), *scenario.acts)
    return replace(scenario, tags=tags, acts=acts)


def generate_deploys(seed: int, max_nodes: int) -> Scenario:
    """Return the deploy scenario for `seed`, with at most `max_nodes` hosts."""
    check_size(max_nodes)
    rng = Random(f"deploys/{seed}")
    balancers = [f"n{i}" for i in range(rng.choice((1, 2, 2)))]
    nodes = min(max(3, max_nodes), len(balancers) + rng.choice(SERVER_COUNTS))
    servers = [f"n{i}" for i in range(len(balancers), nodes)]
    server_tags = rng.choice((BACKEND, {SERVICE + POOLS[0]: BACKEND["port"]})) | {POOL: POOLS[0]} | OUTLIVES
    loss = rng.choice((0.0, 0.0, 0.02, 0.1))
    acts = _acts(servers, balancers, rng, is_lossy=loss >= 0.1)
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
        duration=acts[-1].at,
        acts=tuple(sorted(acts, key=lambda act: act.at)),
    )


def _acts(servers: list[str], balancers: list[str], rng: Random, *, is_lossy: bool) -> list[AnyAction]:
    """Return a rollout, the deploys that overlap with it, faults, and at the end the expectations."""
    release = rng.choice((Release.GOOD, rng.choice(RELEASES), rng.choice(RELEASES)))
    slow_time = SLOW_COMMAND_TIME if rng.random() < SLOW_SHARE else 0.0
    is_patient = len(servers) < max(SERVER_COUNTS) and rng.random() < PATIENT_SHARE
    is_named, has_soak = rng.random() < NAMED_SHARE, rng.random() < 0.3
    chosen = {"check": rng.random() < 0.5, "soak": has_soak, "patient": is_patient}
    flags = [flag for flag, is_chosen in chosen.items() if is_chosen]
    new_flags, old_flags = ([*flags, NAMED + name] if is_named else flags for name in (NEW, OLD))
    hosts = rng.choice((servers, rng.sample(servers, rng.randint(1, len(servers)))))
    rollout, count = _rollout(hosts, release, slow_time, new_flags, rng)
    others = [  # a second deploy on the same host, or a rollback
        _deploy(rng.choice((0.0, 5.0, 30.0)) * rng.random(), rng.choice(hosts), old_flags, rng)
        for _ in range(rng.randint(0, 2))
    ]
    faults = [
        _fault(_fault_time(count, rng), servers, balancers, rng)
        for _ in range(rng.choice((0, 1, 2, MAX_FAULTS)))
    ]
    if len(servers) > 2 and rng.random() < REPLACED_SHARE:
        faults += _replacement(servers[-1], old_flags, rng)
    outages = [_database_outage(count, rng)] if rng.random() < OUTAGE_SHARE else []
    acts = [*_traffic(rng), *rollout, *others, *faults, *outages]
    is_undisturbed = not faults and not is_lossy
    is_healthy = is_undisturbed and not outages and release is Release.GOOD and not (is_named and others)
    time_per_deploy = TIME_PER_DEPLOY + (MAX_EXTENSION if has_soak and not is_healthy else 0.0)
    time_per_deploy += LONG_DRAIN_TIMEOUT if is_patient and not is_healthy else 0.0
    end = max(act.at for act in acts) + time_per_deploy * (count + len(others)) + slow_time
    end += 0.0 if is_healthy else RECOVERY_TIME
    must_fail = release in (Release.CRASH, Release.HANG) or (has_soak and release is Release.ERRORS)
    if is_undisturbed and is_named and not others and must_fail:
        limit = deploy_limit(DEFAULT_MAX_UNAVAILABLE, len(servers))
        acts.append(OperatorCommand(at=end, what=f"expect-reached {NEW} {limit}"))
    return [*acts, OperatorCommand(at=end, what=f"expect-deploys {'succeeded' if is_healthy else 'ended'}")]


def _rollout(
    hosts: list[str], release: Release, slow_time: float, flags: list[str], rng: Random
) -> tuple[list[OperatorCommand], int]:
    """Return the commands that deploy `release` to `hosts`, and how many deploys may take a turn.

    The command of the first deploy takes `slow_time` seconds, unless that is 0.
    """
    if not slow_time and rng.random() < RUNNER_SHARE:
        slots, retries = rng.randint(1, 3), rng.choice((0, 0, 2))
        what = f"rollout {','.join(hosts)} {slots} {retries} {_arguments(release, flags, rng)}"
        return [OperatorCommand(at=FIRST_DEPLOY_AT, what=what)], len(hosts) * (1 + retries)
    spread = rng.choice((0.0, 0.0, 1.0, 10.0))
    starts = sorted((spread * rng.random(), host) for host in hosts)
    times = [slow_time] + [0.0] * (len(hosts) - 1)
    return [
        _deploy(*start, flags, rng, release, time) for start, time in zip(starts, times, strict=True)
    ], len(hosts)


def _deploy(
    delay: float, host: str, flags: list[str], rng: Random, release: Release = Release.GOOD, time: float = 0.0
) -> OperatorCommand:
    what = f"gossip-deploy {host} {_arguments(release, flags, rng, time)}"
    return OperatorCommand(at=round(FIRST_DEPLOY_AT + delay, 2), what=what)


def _arguments(release: Release, flags: list[str], rng: Random, time: float = 0.0) -> str:
    return " ".join(map(str, (release, time or rng.choice(COMMAND_TIMES), rng.choice(STARTUP_TIMES), *flags)))


def _replacement(late_host: str, flags: list[str], rng: Random) -> list[OperatorCommand]:
    """Return commands that terminate a deploying host, while `late_host` joins afresh and deploys."""
    phase = rng.choice((Phase.RUNNING, Phase.FAILED))
    return [
        OperatorCommand(at=0.0, what=f"kill-agent {late_host} {FIRST_DEPLOY_AT + JOIN_DELAY}"),
        OperatorCommand(at=0.0, what=f"in-phase {phase} 0.5 kill-agent {DEPLOYING_HOST} {FOREVER}"),
        OperatorCommand(at=0.0, what=f"in-phase {phase} 0.5 kill-deploy {DEPLOYING_HOST}"),
        _deploy(JOIN_DELAY + TYPICAL_DEPLOY_TIME, late_host, flags, rng),
    ]


def _traffic(rng: Random) -> list[OperatorCommand]:
    """Return commands for the failures that the site has with any release."""
    commands = [f"error-rate {rng.choice(ERROR_SHARES)}"]
    if rng.random() < IMPATIENT_SHARE:
        commands.append(f"client-timeout {CLIENT_TIMEOUT}")
    return [OperatorCommand(at=0.0, what=what) for what in commands]


def _database_outage(deploys: int, rng: Random) -> OperatorCommand:
    """Return an outage that begins just before the rollout, or during it."""
    at = rng.choice((FIRST_DEPLOY_AT - 1, _fault_time(deploys, rng)))
    return OperatorCommand(at=at, what=f"fail-database {rng.choice(DATABASE_OUTAGES)}")


def _fault_time(deploys: int, rng: Random) -> float:
    return round(FIRST_DEPLOY_AT - 1 + rng.random() * TYPICAL_DEPLOY_TIME * rng.randint(1, deploys), 2)


def _fault(at: float, servers: list[str], balancers: list[str], rng: Random) -> AnyAction:
    server, balancer = rng.choice(servers), rng.choice(balancers)
    either, lasts = rng.choice((server, balancer)), round(0.1 + rng.choice(MAX_OUTAGES) * rng.random(), 2)
    is_aimed = rng.random() < AIMED_SHARE
    target = DEPLOYING_HOST if is_aimed else server
    commands = (
        f"restart-agent {target} {lasts}",
        f"kill-agent {target} {lasts}",
        f"kill-server {server} {lasts}",
        f"fail-host {server} {rng.choice(HOST_FAULTS)} {lasts}",
        f"isolate {target} {lasts}",
        f"isolate {balancer} {lasts}",
        f"restart {balancer} {lasts} 0",
        f"kill {balancer} {lasts} 0",
        f"reload {balancer}",
        f"restart-haproxy {balancer}",
        f"kill-deploy {target}",
        f"stop-deploy {target}",
        f"close-output {target}",
        f"gossip-cancel {either} {POOLS[0]}",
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
