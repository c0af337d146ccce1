"""Generates a random scenario from a seed, in the style of TigerBeetle's swarm testing.

The seed determines the cluster size, the timing profile, the network, and the faults with their times.
"""

from collections.abc import Callable
from random import Random

from gossip.errors import ConfigError
from gossip.sim.actions import (
    AnyAction,
    Compute,
    Crash,
    ForceLeaveMember,
    JoinHosts,
    Jump,
    LeaveCluster,
    Link,
    MassRestart,
    Move,
    Partition,
    PauseAgent,
    Restart,
    SendUserEvent,
    SetTags,
    Slow,
)
from gossip.sim.cpu import Machine
from gossip.sim.network import Burst, Conditions, Latency, Shape
from gossip.sim.scenario import MAX_NODES, Profile, Scenario

MIN_NODES = 3
DEFAULT_MAX_NODES = 64
MAX_ACTIONS = 12
PROFILES: tuple[Profile, ...] = ("lan", "local", "wan")
SHAPES: tuple[Shape, ...] = ("constant", "uniform", "exponential", "lognormal")
MAX_SEED_HOSTS = 3
"""Maximum number of seed hosts.

A scenario requires only some hosts (its `core`) to converge. The seed hosts are always among them. Otherwise
an isolated survivor might have no host to rejoin through.
"""

IDLE_WAKEUPS = 12.0
"""Maximum number of wake-ups per second of an idle agent (with the profile `local`)."""

SETTLE = {"local": 600.0, "lan": 600.0, "wan": 900.0}
"""Seconds allowed for convergence.

This allows many reconnect rounds, because a node with peers picks at random whom to contact, if anyone.
"""


def swarm(seed: int, *, most_nodes: int = DEFAULT_MAX_NODES) -> Scenario:
    """Return the scenario for `seed`, with between 3 and `most_nodes` nodes.

    A `most_nodes` below 3 is treated as 3.

    Raises:
        ConfigError: `most_nodes` exceeds the simulator's limit.
    """
    check_size(most_nodes)
    return _Generator(seed, max(MIN_NODES, most_nodes)).scenario()


def check_size(most_nodes: int) -> None:
    """Raise ConfigError if `most_nodes` exceeds the largest cluster that the simulator supports."""
    if most_nodes > MAX_NODES:
        raise ConfigError(f"clusters of {most_nodes} nodes are too large: at most {MAX_NODES} are simulated")


class _Generator:
    """Generates one random scenario."""

    def __init__(self, seed: int, most_nodes: int) -> None:
        self._seed = seed
        self._rng = rng = Random(f"swarm/{seed}")
        # Small clusters run quickly and find most bugs, so the size has a log-uniform distribution.
        self._n = int(MIN_NODES * ((most_nodes + 1) / MIN_NODES) ** rng.random())
        self._names = [f"n{number}" for number in range(self._n)]
        self._profile: Profile = rng.choices(PROFILES, [5, 4, 1])[0]
        self._time_scale = 3.0 if self._profile == "wan" else 1.0
        # Separate generator, so that these draws do not change the rest of a seed's scenario.
        self._machine_rng = Random(f"swarm/machine/{seed}")
        self._single_seed_rng = Random(f"swarm/one seed/{seed}")  # separate for the same reason
        self._duration = round(rng.uniform(20.0, 90.0) * self._time_scale, 1)

    def scenario(self) -> Scenario:
        rng = self._rng
        acts = sorted((self._act() for _ in range(rng.randrange(MAX_ACTIONS + 1))), key=lambda act: act.at)
        seeds = min(MAX_SEED_HOSTS, self._n)
        has_one_seed = self._single_seed_rng.random() < 0.4
        return Scenario(
            name=f"swarm {self._seed}",
            seed=self._seed,
            nodes=self._n,
            profile=self._profile,
            start="join" if rng.random() < 0.7 else "agreed",
            spread=round(rng.choice([0.0, 0.5, 5.0]) * rng.random(), 2),
            seeds=1 if has_one_seed else seeds,
            retry_interval=rng.choice([5.0, 30.0]),
            clocks=rng.choice([0.0, 1e6]),
            encrypt=rng.random() < 0.5,
            compress=rng.random() < 0.5,
            duration=self._duration,
            settle=SETTLE[self._profile],
            core=self._core(seeds),
            latency=self._latency(),
            network=self._network(),
            machine=(machine := self._machine()),
            acts=tuple(
                sorted(
                    (*acts, *self._programs(machine), *(self._seed_restarts() if has_one_seed else ())),
                    key=lambda act: act.at,
                )
            ),
        )

    def _seed_restarts(self) -> tuple[AnyAction, ...]:
        """Generate stops and restarts of the only seed host, which has no seed of its own to rejoin."""
        rng, acts = self._single_seed_rng, list[AnyAction]()
        for _ in range(rng.randrange(3)):
            at = round(rng.uniform(0.0, self._duration), 2)
            back = min(self._duration, round(at + rng.choice([0.1, 3.0, 30.0]) * rng.random(), 2))
            stop = LeaveCluster(at=at, node="n0") if rng.random() < 0.7 else Crash(at=at, node="n0")
            acts += [stop, Restart(at=back, node="n0", snapshot=rng.random() < 0.2)]
        # Restart the seed host at the very end, to test that the other nodes find it again without a later
        # fault prompting them to reconnect.
        if rng.random() < 0.7:
            at = round(self._duration - rng.uniform(2.0, 15.0), 2)
            acts += [LeaveCluster(at=at, node="n0"), Restart(at=self._duration, node="n0")]
        return tuple(acts)

    def _machine(self) -> Machine:
        """Maybe generate a shared machine. Idle agents use at most half of its CPU time."""
        rng = self._machine_rng
        if rng.random() < 0.7:
            return Machine()
        cores = rng.choice([1, 2, 8])
        idle_wakeups = IDLE_WAKEUPS * self._n / self._time_scale
        return Machine(cores=cores, wake=round(min(0.05, rng.choice([0.05, 0.5]) * cores / idle_wakeups), 6))

    def _programs(self, machine: Machine) -> tuple[AnyAction, ...]:
        """Maybe generate an action in which other programs compete for the CPU."""
        rng = self._machine_rng
        if not machine.cores or rng.random() < 0.5:
            return ()
        at = round(rng.uniform(0.0, self._duration), 2)
        return (Compute(at=at, programs=rng.choice([10, 100, 1000]), lasts=round(rng.uniform(1.0, 60.0), 2)),)

    def _core(self, seeds: int) -> tuple[str, ...]:
        if self._rng.random() < 0.5:
            return tuple(self._names)
        others = [name for name in self._names[seeds:] if self._rng.random() < 0.7]
        return (*self._names[:seeds], *others)

    def _latency(self) -> Latency:
        rng = self._rng
        shape = rng.choice(SHAPES)
        scale = rng.choice([0.0002, 0.001, 0.01]) * (5 if self._profile == "wan" else 1)
        return Latency(shape=shape, low=scale, spread=round(scale * rng.uniform(0.1, 3.0), 6))

    def _network(self) -> Conditions:
        """Generate the permanent conditions of the network."""
        rng = self._rng
        if rng.random() < 0.3:
            return Conditions()
        return Conditions(
            loss=rng.choice([0.0, 0.01, 0.05, 0.2]),
            burst=Burst(enter=0.02, leave=0.2, loss=0.7) if rng.random() < 0.2 else None,
            duplicate=rng.choice([0.0, 0.0, 0.1]),
            reorder=rng.choice([0.0, 0.0, 0.2]),
        )

    def _act(self) -> AnyAction:
        rng = self._rng
        kinds: list[tuple[int, Callable[[float], AnyAction]]] = [
            (4, self._crash),
            (4, self._restart),
            (2, self._pause),
            (1, self._slow),
            (1, self._jump),
            (2, self._tags),
            (2, self._event),
            (2, self._leave),
            (1, self._join),
            (1, self._move),
            (1, self._restart_all),
            (2, self._force_leave),
            (2, self._partition),
            (3, self._link),
        ]
        make = rng.choices([make for _, make in kinds], [weight for weight, _ in kinds])[0]
        return make(round(rng.uniform(0.0, self._duration), 2))

    # --- process faults ------------------------------------------------------------------------------------

    def _random_host(self) -> str:
        return self._rng.choice(self._names)

    def _crash(self, at: float) -> AnyAction:
        return Crash(at=at, node=self._random_host())

    def _restart(self, at: float) -> AnyAction:
        return Restart(at=at, node=self._random_host(), snapshot=self._rng.random() < 0.3)

    def _move(self, at: float) -> AnyAction:
        return Move(at=at, node=self._random_host())

    def _restart_all(self, at: float) -> AnyAction:
        within = self._rng.choice([0.0, 1.0, 5.0])
        return MassRestart(at=at, nodes=("*",), within=within, snapshot=self._rng.random() < 0.5)

    def _pause(self, at: float) -> AnyAction:
        lasts = round(
            self._rng.choice([0.2, 2.0, 8.0, 20.0]) * self._time_scale * self._rng.random() + 0.05, 2
        )
        return PauseAgent(at=at, node=self._random_host(), lasts=lasts, freeze=self._rng.random() < 0.5)

    def _slow(self, at: float) -> AnyAction:
        cost = self._rng.choice([0.001, 0.02, 0.2])
        return Slow(at=at, node=self._random_host(), cost=cost, lasts=self._random_duration())

    def _jump(self, at: float) -> AnyAction:
        return Jump(at=at, node=self._random_host(), seconds=self._rng.choice([0.5, 5.0, 60.0]))

    # --- commands -----------------------------------------------------------------------------------------

    def _tags(self, at: float) -> AnyAction:
        return SetTags(at=at, node=self._random_host(), tags={"version": str(self._rng.randrange(100))})

    def _event(self, at: float) -> AnyAction:
        return SendUserEvent(
            at=at, node=self._random_host(), name="deploy", payload=str(self._rng.randrange(100))
        )

    def _leave(self, at: float) -> AnyAction:
        # Most leaves include a drain. Some drains are long enough for other members to join or leave
        # meanwhile.
        longest = self._rng.choice([0.0, 2.0, 30.0, 60.0]) * self._time_scale
        return LeaveCluster(at=at, node=self._random_host(), drain=round(longest * self._rng.random(), 2))

    def _join(self, at: float) -> AnyAction:
        return JoinHosts(at=at, node=self._random_host(), to=(self._random_host(),))

    def _force_leave(self, at: float) -> AnyAction:
        return ForceLeaveMember(
            at=at, node=self._random_host(), about=self._random_host(), prune=self._rng.random() < 0.3
        )

    # --- network faults ------------------------------------------------------------------------------------

    def _random_duration(self) -> float:
        return round(self._rng.choice([1.0, 10.0, 40.0]) * self._time_scale * self._rng.random() + 0.1, 2)

    def _random_hosts(self) -> tuple[str, ...]:
        rng = self._rng
        if rng.random() < 0.5:
            return (self._random_host(),)
        chosen = [name for name in self._names if rng.random() < 0.5]
        return tuple(chosen[:-1]) if len(chosen) == self._n else tuple(chosen) or (self._random_host(),)

    def _partition(self, at: float) -> AnyAction:
        return Partition(
            at=at, one=self._random_hosts(), one_way=self._rng.random() < 0.4, lasts=self._random_duration()
        )

    def _link(self, at: float) -> AnyAction:
        rng = self._rng
        choices = [
            Conditions(loss=rng.choice([0.1, 0.3, 0.8])),
            Conditions(burst=Burst(enter=0.1, leave=0.1, loss=0.9)),
            Conditions(delay=rng.choice([0.05, 0.3])),
            Conditions(reorder=0.5, reorder_by=rng.choice([0.1, 0.6])),
            Conditions(duplicate=0.5),
            Conditions(loss=1.0, only="udp"),
            Conditions(hold=True),
            Conditions(bandwidth=rng.choice([5_000, 50_000])),
            Conditions(max_bytes=rng.choice([300, 800])),
        ]
        return Link(
            at=at,
            sources=self._random_hosts(),
            targets=("*",) if rng.random() < 0.5 else self._random_hosts(),
            both_ways=rng.random() < 0.5,
            conditions=rng.choice(choices),
            lasts=self._random_duration(),
        )
