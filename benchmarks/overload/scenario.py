"""The servers, the clients and the faults of one run. `generate` makes them from a seed."""

from enum import Enum, auto
from math import inf
from random import Random

from msgspec import Struct
from msgspec.structs import replace

DURATION = 600.0
SLOW_PAGE_SIZE = 20
MIN_LOAD, MAX_LOAD = 0.1, 1.2


class Fault(Enum):
    """What is wrong with a server. Only `FROZEN` fails the health check."""

    NONE = auto()
    ERRORS = auto()  # it answers 500 at once
    LATE_ERRORS = auto()  # it does the work, and then answers 500
    CLOSES = auto()  # it closes the connection, so an idempotent request is retried
    HANGS = auto()  # it never responds
    FROZEN = auto()  # its whole host hangs, including the agent
    COLD = auto()  # it joins when the fault begins, and fails less with each request until it is warm


class Balance(Enum):
    """How HAProxy chooses a server."""

    ROUND_ROBIN = auto()
    LEAST_CONNECTIONS = auto()
    COOKIE = auto()
    SOURCE = auto()


class Host(Struct, frozen=True, kw_only=True):
    """One server. Times are in seconds."""

    workers: int = 2
    service_time: float = 0.1  # on average
    max_queue: float = inf  # further requests get a 503
    fault: Fault = Fault.NONE
    share: float = 1.0  # of the requests that the fault affects
    slowdown: float = 1.0  # the factor on `service_time` from `begins` until `ends`
    speeds_up: bool = False  # the slowdown falls to 1 in that time
    begins: float = 0.0
    ends: float = inf
    warm_after: int = 200  # requests, for `Fault.COLD`


class Scenario(Struct, frozen=True, kw_only=True):
    """One run. A load of 1 is the capacity of all servers without their faults."""

    hosts: tuple[Host, ...]
    loads: tuple[tuple[float, float], ...]  # until when each load lasts, and that load
    seed: int = 0
    balance: Balance = Balance.ROUND_ROBIN
    client_timeout: float = 5.0
    checks_queue: bool = False  # a health check waits for a worker, as a request does
    shared_errors: float = 0.0  # the share of the requests that fail on any server
    bad_client: float = 0.0  # the share of the requests that one client sends to a broken URL
    long_polls: float = 0.0  # the share of the requests that wait by design, without a worker
    slow_pages: float = 0.0  # the share of the requests that need `SLOW_PAGE_SIZE` times the work

    @property
    def capacity(self) -> float:
        """The requests per second at a load of 1."""
        return sum(host.workers / host.service_time for host in self.hosts)


def generate(seed: int) -> Scenario:
    """Return ten minutes of a random site. Half of the sites have a steady load."""
    rng = Random(f"scenario/{seed}")
    changes = sorted(rng.uniform(0, DURATION) for _ in range(rng.choice((0, 0, 2, 4))))
    return Scenario(
        seed=seed,
        hosts=_hosts(rng),
        loads=tuple((until, rng.uniform(MIN_LOAD, MAX_LOAD)) for until in (*changes, DURATION)),
        balance=rng.choices(list(Balance), (6, 2, 2, 1))[0],
        client_timeout=rng.choice((3.0, 5.0, 5.0, 10.0, 60.0)),
        checks_queue=rng.random() < 0.25,
        shared_errors=rng.choice((0.0, 0.0, 0.01, 0.1)),
        bad_client=rng.choice((0.0, 0.0, 0.0, 0.1)),
        long_polls=rng.choice((0.0,) * 9 + (0.1,)),
    )


def _hosts(rng: Random) -> tuple[Host, ...]:
    count, workers = rng.choice((2, 2, 3, 3, 4, 4, 5, 8)), rng.choice((1, 2, 4))
    service_time, spread = workers / rng.uniform(5, 15), rng.choice((0.0, 0.1, 0.3))
    usual = Host(workers=workers, max_queue=rng.choice((inf, inf, 8, 128)))
    hosts = [
        replace(usual, service_time=service_time * rng.uniform(1 - spread, 1 + spread)) for _ in range(count)
    ]
    for index in range(rng.choice((1, 1, 1, 2))):
        begins = rng.choice((0.0, rng.uniform(0, DURATION / 2)))
        hosts[index] = replace(
            hosts[index],
            fault=rng.choice((Fault.ERRORS, *Fault)),
            share=rng.choice((1.0, 1.0, 0.6, 0.2)),
            begins=begins,
            ends=rng.choice((inf, begins + rng.uniform(5, DURATION / 2))),
        )
    return tuple(hosts)
