"""The application servers of a simulated cluster: where they listen, and which hosts can reach them.

A server starts and stops with the agent of its host, unless an operator command (`lb.sim.actions`) or the tag
``outlives`` separates them.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from enum import Enum, IntEnum, StrEnum, auto
from functools import lru_cache, partial
from math import inf
from random import Random

from msgspec import Struct, field

from gossip.serf.members import MemberStatus
from gossip.serf.tags import SERVICE
from gossip.sim.cluster import Cluster
from gossip.sim.driver import FROZEN, TIME_TOLERANCE
from gossip.sim.host import Host
from gossip.sim.network import TCP
from gossip.wire.address import Address
from lb.sim.roles import BACKEND, POOL, POOLS, UNLABELLED, is_container_host, outlives

SocketAddress = tuple[str, int]
"""Host and port."""
_gossip_address = lru_cache(maxsize=1024)(Address)  # needed for every server before every request


class ConnectFailure(Enum):
    """Why a connection attempt or a health check failed."""

    REFUSED = "refused"  # no process listens on the port
    SILENT = "no answer"  # the host is frozen, powered off or unreachable
    UNHEALTHY = "unhealthy"  # the server accepts the connection, and responds to the health check with 503


class Outcome(IntEnum):
    """How one attempt to send a request to a server has ended."""

    SUCCESS = auto()
    ERROR = auto()  # the server sent a 5xx
    NO_CONNECTION = auto()
    CLOSED = auto()  # the connection was closed without a response
    TIMED_OUT = auto()  # HAProxy gave up, and sent a 504
    TRUNCATED = auto()  # the server sent a 200, and closed the connection in the middle of the body
    ABANDONED = auto()  # the client gave up


class Release(StrEnum):
    """How a version of an application behaves. The values appear in scenario files."""

    GOOD = "good"
    CRASH = "crash"  # exits before it listens
    HANG = "hang"  # listens, but responds to no request and to no health check
    ERRORS = "errors"  # passes its health check, and responds to requests with 500
    DROPS = "drops"  # passes its health check, and responds to every POST with 502
    STALLS = "stalls"  # passes its health check, and responds to no request, so that the client gets 504
    DIES = "dies"  # works for a few seconds, and then exits
    CLOSES = "closes"  # passes its health check, and closes each request's connection; retries hide the GETs
    TRUNCATES = "truncates"  # passes its health check, and sends only a part of each body


_OUTCOMES = {
    Release.ERRORS: Outcome.ERROR,
    Release.STALLS: Outcome.TIMED_OUT,
    Release.CLOSES: Outcome.CLOSED,
    Release.TRUNCATES: Outcome.TRUNCATED,
}


class SharedFaults(Struct, eq=False):
    """The faults that all servers have at the same time, whatever their release."""

    database_outages: int = 0  # in progress; every health check and every request needs the database
    has_had_outage: bool = False
    error_share: float = 0.0  # the fraction of requests that get a 500, as with one broken URL


class Departure(Struct, eq=False):
    """What really happened during a graceful leave. No response of a load balancer is part of it."""

    began: float
    drained_at: float = inf  # when the agent stopped waiting for the load balancers
    absent: set[str] = set()  # load balancers that the agent did not know as running members
    disturbed: set[str] = set()  # load balancers that a fault has kept from the agent for a while

    def has_waited(self, seconds: float) -> bool:
        """Return whether the drain is over, and has taken at least so long."""
        return self.began + seconds - TIME_TOLERANCE <= self.drained_at < inf


class ServerProcess(Struct, eq=False):
    """One listening server process. A restarted server is a new object."""

    owner: str  # the name of the member on whose host it runs
    backend: str  # the backend whose application it runs
    since: float
    vacant_since: float = -inf  # when the previous process at this address stopped
    predecessor: str = ""  # the owner of that process, if it stopped together with its agent
    shared_faults: SharedFaults = field(default_factory=SharedFaults)
    departure: Departure | None = None  # set once its agent is told to leave
    release: Release = Release.GOOD
    is_running: bool = True
    on_death: dict[Hashable, Callable[[], None]] = {}  # a callback for each request in flight

    @property
    def passes_check(self) -> bool:
        """Whether a health check that reaches the process passes."""
        return not self.shared_faults.database_outages

    def outcome(self, rng: Random, *, is_idempotent: bool) -> Outcome:
        """Return what the process does with a request."""
        if self.release in _OUTCOMES:
            return _OUTCOMES[self.release]
        if not self.passes_check or (self.release is Release.DROPS and not is_idempotent):
            return Outcome.ERROR
        share = self.shared_faults.error_share
        return Outcome.ERROR if share and rng.random() < share else Outcome.SUCCESS

    def stop(self) -> None:
        """Stop the process and abort its requests in flight."""
        self.is_running = False
        for abort in list(self.on_death.values()):
            abort()
        self.on_death.clear()


class Servers:
    """All listening server processes, by address."""

    def __init__(self, cluster: Cluster) -> None:
        self.shared_faults = SharedFaults()
        self._cluster = cluster
        self._processes: dict[SocketAddress, ServerProcess] = {}
        self._vacated_at: dict[SocketAddress, float] = {}
        self._stopped_with_agent: dict[SocketAddress, str] = {}  # the owners of vacant addresses
        # host -> seconds from its agent's next start until its server listens
        self.startup_delays: dict[str, float] = {}
        self._server_hosts: set[str] = set()  # hosts that had the server role when they started
        self.agent_only: set[str] = set()  # hosts whose server keeps running when the agent next stops
        # hosts whose server is started and stopped by deploy commands, not together with the agent
        self.deployed: set[str] = set()

    def started(self, host: Host) -> None:
        """Schedule the start of the server of `host`, whose agent has just started."""
        self.agent_only.discard(host.name)
        self.cancel_departure(host)
        has_server = (
            host.tags.get("role") == BACKEND["role"] or SERVICE + host.tags.get(POOL, "") in host.tags
        )
        if has_server and host.name not in self.deployed:
            self._server_hosts.add(host.name)
            for port, process in self.ports_of(host).items():
                if process.backend == UNLABELLED:  # free the port for the host's own server
                    self.stop(host, port)
            at = self._cluster.now + self.startup_delays.pop(host.name, 0.0)
            self._cluster.schedule.at(at, partial(self._begin, host, host.life))

    def _begin(self, host: Host, life: int) -> None:
        if host.life == life and host.node is not None:
            self.listen(host)

    def stopped(self, host: Host) -> None:
        """Stop the server of `host`, whose agent has just stopped, unless the server outlives the agent."""
        if host.name not in self.agent_only | self.deployed and not outlives(host.tags):
            self._stopped_with_agent |= {(host.address.host, port): host.name for port in self.ports_of(host)}
            self.stop(host)

    def listen(self, host: Host, port: int | None = None, service: str | None = None) -> None:
        """Start a server on `host`, unless the port is in use. The host's tags give the defaults."""
        address = (host.address.host, port or int(host.tags.get("port", BACKEND["port"])))
        if address not in self._processes:
            service = service or host.tags.get(POOL, POOLS[0])
            vacant_since = self._vacated_at.get(address, -inf)
            predecessor = self._stopped_with_agent.pop(address, "")
            self._processes[address] = ServerProcess(
                host.name, service, self._cluster.now, vacant_since, predecessor, self.shared_faults
            )

    def set_tags(self, host: Host, tags: Mapping[str, str]) -> None:
        """Replace the tags of `host`.

        A running agent advertises the new tags at once. A stopped agent advertises them when it starts.
        """
        if host.node is not None and host.node.status is MemberStatus.ALIVE:
            self._cluster.command(host, lambda node, now: node.set_tags(tags, now), f"announces tags {tags}")
        host.tags = tags

    def ports_of(self, host: Host) -> dict[int, ServerProcess]:
        """Return the processes that listen on `host`, by port."""
        return {
            address[1]: process
            for address, process in self._processes.items()
            if address[0] == host.address.host
        }

    def stop(self, host: Host, port: int | None = None) -> None:
        """Stop the process on `port` of `host`, or all of the host's processes if `port` is None."""
        for address in [address for address in self._processes if address[0] == host.address.host]:
            if port in (None, address[1]):
                self._vacated_at[address] = self._cluster.now
                self._processes.pop(address).stop()

    def cancel_departure(self, host: Host) -> None:
        """Record that the next stop of the servers of `host` is not part of a graceful leave."""
        for process in self.ports_of(host).values():
            process.departure = None

    def runs(self, host: Host) -> bool:
        """Return whether any process listens on `host`."""
        return bool(self.ports_of(host))

    def of(self, backend: str) -> Iterator[tuple[SocketAddress, ServerProcess]]:
        """Yield the address and the process of each server of `backend` that passes its health check."""
        for address, process in self._processes.items():
            if process.backend == backend and process.passes_check:
                yield address, process

    def connect(self, source: Host, address: SocketAddress) -> ServerProcess | ConnectFailure:
        """Return the process that accepts a connection from `source` to `address`, or the error."""
        machine = self._cluster.driver.at.get(_gossip_address(address[0], source.address.port))
        if machine is None or machine.is_off or machine.stall is FROZEN:
            return ConnectFailure.SILENT
        network = self._cluster.network
        if network.is_disturbed(source.name) and not (
            network.is_reachable(source.name, machine.name, TCP)
            and network.is_reachable(machine.name, source.name, TCP)
        ):
            return ConnectFailure.SILENT
        if (
            machine.node is not None
            and machine.name not in self._server_hosts
            and not is_container_host(machine.tags)
        ):
            self.listen(machine, address[1])  # the host got the server role after it had started
        process = self._processes.get(address)
        if process is None:
            return ConnectFailure.REFUSED
        return ConnectFailure.SILENT if process.release is Release.HANG else process
