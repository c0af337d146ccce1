"""Turns members and their tags into a plan: the backends and the servers of each backend.

There are two steps. `read_registrations` validates the tags of one member and returns the servers that it
advertises. `make_plan` then gives each registration a server name and an id that are unique in its backend.
It also converts shares of the requests into weights (see `lb.policy.shares`). The same registrations always
give the same plan, whatever their order. A `Planner` makes successive plans, and reuses what has not changed.

Rejections and replaced names are returned as data, so that the caller can log each of them once.
"""

from collections.abc import Iterable, Iterator, Mapping, Set
from enum import IntEnum
from functools import cached_property
from hashlib import sha256
from itertools import chain, groupby
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.holds import advertised
from gossip.drain.protocol import in_name
from gossip.drain.turns import DEFAULT_MAX_UNAVAILABLE, deploy_limit
from gossip.drain.weights import DEFAULT_WEIGHT, MAX_WEIGHT, Weight, advertised_weights, has_invalid_weight
from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.members import MemberStatus
from gossip.serf.tags import SERVICE, split_service_address
from gossip.text.host_port import MAX_PORT, host_port
from lb.policy.shares import haproxy_weights
from lb.policy.validation import (
    HASH_DIGITS,
    MAX_SERVER_ID,
    PRIVATE_NETWORKS,
    Network,
    is_own_listener,
    is_safe_name,
    parse_host,
    parse_port,
    parse_weight,
    replaced_name,
    server_id,
)
from lb.policy.view import ServerName

DEFAULT_WAIT = 15
"""The seconds of an outage in which requests wait by default. HAProxy's Lua script has the same number.

With 3 s, a network outage of 12 s failed half of the requests, which TCP would otherwise have saved.
"""
MAX_BACKENDS = 64
INVALID_WEIGHT = f"its weight is neither a number in 0..{MAX_WEIGHT} nor a share such as 5%"


class ClosedBackend(Struct, frozen=True):
    """Why a backend accepts no new servers, and the `Registration.endpoint` of those that it already has."""

    reason: str
    endpoints: frozenset[tuple[str, str | None, int]]


class PlanConfig(Struct, frozen=True, kw_only=True):
    """The settings that determine which members are servers, and what they may advertise.

    Raises:
        ConfigError: a backend name is invalid or duplicated, or a number is out of range.
    """

    role_tag: str = "role"
    role: str = "backend"
    port_tag: str = "port"
    weight_tag: str | None = None
    backend_tag: str | None = None  # if None, or if a member lacks the tag, the first backend is used
    backends: tuple[str, ...] = ("web",)
    allowed_networks: tuple[Network, ...] = PRIVATE_NETWORKS
    allow_loopback: bool = False
    max_servers_per_backend: int = 1000
    default_port: int | None = None  # for members without a port tag; None rejects such members
    reserved_names: frozenset[str] = frozenset()  # server names used by the template itself
    # The names of the servers that the operator has configured, by `Registration.endpoint`.
    static_servers: Mapping[tuple[str, str, int], str] = {}
    closed_backends: Mapping[str, ClosedBackend] = {}  # by name
    # The addresses on which the load balancer and its agent listen. They are rejected as servers.
    own_listeners: frozenset[tuple[str, int]] = frozenset()
    own_hosts: frozenset[str] = frozenset()  # addresses of this machine, besides loopback
    default_weight: int = DEFAULT_WEIGHT  # out of 256, so that it can be scaled both up and down
    waits: Mapping[str, float] = {}  # the seconds that ``wait_for_server`` sets, by backend
    waiting_by_default: frozenset[str] = frozenset()  # the backends whose requests wait for `DEFAULT_WAIT`
    page_backends: frozenset[str] = frozenset()  # those with a page cookie
    # How many deploys may be in progress in a backend: a number, or a percentage of its hosts.
    max_unavailable: str = DEFAULT_MAX_UNAVAILABLE
    max_unavailable_by_backend: Mapping[str, str] = {}

    def __post_init__(self) -> None:
        """Validate the settings."""
        if not 1 <= len(self.backends) <= MAX_BACKENDS:
            raise ConfigError(f"{len(self.backends)} backends: give 1 to {MAX_BACKENDS}")
        for name in self.backends:
            if not is_safe_name(name):
                raise ConfigError(f"backend {name!r}: use 1-63 letters, digits, '_', '.' or '-'")
        if len(set(self.backends)) < len(self.backends):
            raise ConfigError(f"backends {', '.join(self.backends)}: a name is given twice")
        if self.max_servers_per_backend < 1:
            raise ConfigError(f"max_servers_per_backend {self.max_servers_per_backend}: at least 1 is needed")
        if self.default_port is not None and not 1 <= self.default_port <= MAX_PORT:
            raise ConfigError(f"default_port {self.default_port}: must be in 1..{MAX_PORT}")
        if not 0 <= self.default_weight <= MAX_WEIGHT:
            raise ConfigError(f"default_weight {self.default_weight}: must be in 0..{MAX_WEIGHT}")

    def unavailable_limit(self, backend: str, hosts: int) -> int:
        """Return how many of the `hosts` of `backend` may be deploying or ejected at the same time."""
        return deploy_limit(self.max_unavailable_by_backend.get(backend, self.max_unavailable), hosts)


class MemberFact(Struct, frozen=True):
    """What gossip knows about one member. The member chooses these values, so they are untrusted."""

    name: str
    status: MemberStatus
    host: str  # an IP address as text
    tags: Mapping[str, str]


ServerKey = tuple[str, str, str]
"""Identifies a server by member name, backend and instance (see `Registration.instance`)."""


class Registration(Struct, frozen=True, order=True, gc=False, cache_hash=True):
    """A server that a member advertises. It has been validated, but may conflict with other registrations."""

    backend: str
    member: str
    host: str  # canonical
    port: int
    weight: int
    # Distinguishes a member's servers in one backend: the port, or ``host:port`` if the tag names a host. It
    # is "" for a member's first server if the tag gives only a plain port.
    instance: str = ""
    share: float = 0.0  # percent of the backend's requests; if above 0, it replaces `weight` in the plan
    has_invalid_weight: bool = False  # whether an entry in the service's weight tags was ignored

    @property
    def key(self) -> ServerKey:
        """The key that identifies this server."""
        return self.member, self.backend, self.instance

    @property
    def label(self) -> str:
        """The preferred server name. It is used unchanged only if the member's name is safe."""
        return f"{self.member}:{self.instance}" if self.instance else self.member

    @property
    def endpoint(self) -> tuple[str, str, int]:
        """The backend, host and port. No two servers can have the same endpoint."""
        return self.backend, self.host, self.port

    @property
    def address(self) -> tuple[str, int]:
        """The host and the port."""
        return self.host, self.port


class RejectionKind(IntEnum):
    """What a `Rejection` rejects."""

    SERVER = 0  # the server is invalid, or does not fit into its backend
    UNKNOWN_BACKEND = 1  # another load balancer may have that backend
    WEIGHT = 2  # only the weight is ignored, and the server stays in the plan


class Rejection(Struct, frozen=True, order=True):
    """The reason why a member, or one of its services, was not accepted as a server."""

    member: str
    reason: str  # contains no text from the member, so it is safe to print
    service: str = ""  # the service's backend name, or "?" if that name is unsafe
    kind: RejectionKind = RejectionKind.SERVER

    def __str__(self) -> str:
        """Return the reason, prefixed with the service if only that service was rejected."""
        return f"service {self.service}: {self.reason}" if self.service else self.reason


class MappedName(Struct, frozen=True, order=True):
    """A member whose name cannot be used in the configuration, and the server name that replaces it."""

    member: str
    server: str


class Server(Struct, frozen=True, gc=False, cache_hash=True):
    """One server line."""

    name: str
    member: str  # untrusted: must never be written to a configuration
    backend: str
    host: str
    port: int
    weight: int
    id: int
    instance: str = ""

    @property
    def key(self) -> ServerKey:
        """The key of the registration that this server was made from."""
        return self.member, self.backend, self.instance

    @property
    def full_name(self) -> ServerName:
        """The backend and the name, which identify the server in the load balancer."""
        return ServerName(self.backend, self.name)

    @property
    def address(self) -> str:
        """The address as ``host:port``, with an IPv6 host in brackets."""
        return host_port(self.host, self.port)


class Backend(Struct, frozen=True, dict=True):
    """A backend and its servers, sorted bytewise by name."""

    name: str
    servers: tuple[Server, ...]

    @cached_property
    def _by_key(self) -> Mapping[ServerKey, Server]:
        return {(s.member, s.backend, s.instance): s for s in self.servers}

    @cached_property
    def _listing(self) -> bytes:
        """The backend's part of the input of `Plan.digest`."""
        return "".join(
            [f"\n{s.backend} {s.name} {s.address} {s.id} {s.weight}" for s in self.servers]
        ).encode()


class Plan(Struct, frozen=True, dict=True):
    """The part of the configuration that depends on members: all backends, sorted bytewise by name."""

    backends: tuple[Backend, ...]
    reason: str = ""  # why it differs from the previous plan, for a log
    settled_in: float = 0.0  # seconds from the oldest of its changes to the decision

    @property
    def servers(self) -> tuple[Server, ...]:
        """All servers, sorted by backend and name."""
        return tuple(chain.from_iterable(backend.servers for backend in self.backends))

    @cached_property
    def server_by_name(self) -> Mapping[ServerName, Server]:
        """All servers by `Server.full_name`, in the order of `servers`."""
        return {server.full_name: server for server in self.servers}

    @cached_property
    def backend_by_name(self) -> Mapping[str, Backend]:
        """All backends by name, in the order of `backends`."""
        return {backend.name: backend for backend in self.backends}

    def server(self, key: ServerKey) -> Server | None:
        """Return the server with `key`, or None if the plan does not have it."""
        backend = self.backend_by_name.get(key[1])
        return None if backend is None else backend._by_key.get(key)

    def unplanned(self, names: Iterable[ServerName]) -> list[ServerName]:
        """Return those `names` that the plan lacks although it has their backends, as after a rollback."""
        planned, backends = self.server_by_name, self.backend_by_name
        return [name for name in names if name not in planned and name.backend in backends]

    def select(self, keys: Iterable[ServerKey]) -> frozenset[Server]:
        """Return the servers that have one of `keys`."""
        return frozenset(filter(None, map(self.server, keys)))

    def without(self, other: "Plan") -> list[Server]:
        """Return the servers that are not in `other`, or that differ there."""
        theirs = {backend.name: backend.servers for backend in other.backends}
        changed = [backend for backend in self.backends if backend.servers is not theirs.get(backend.name)]
        known = set[Server]().union(*(theirs.get(backend.name, ()) for backend in changed))
        return [server for backend in changed for server in backend.servers if server not in known]

    @property
    def digest(self) -> str:
        """The SHA-256 (hex) of the backends and servers. Load balancers that agree have the same digest."""
        digest = sha256("\n".join(f"backend {backend.name}" for backend in self.backends).encode())
        for backend in self.backends:
            digest.update(backend._listing)
        return digest.hexdigest()

    def because(self, reason: str, settled_in: float = 0.0) -> "Plan":
        """Return a copy of the plan with the given `reason` and `settled_in`."""
        return Plan(self.backends, reason, settled_in)

    def emptied(self) -> "Plan":
        """Return the same backends without servers."""
        return Plan(tuple(Backend(backend.name, ()) for backend in self.backends))


class Planned(Struct, frozen=True):
    """A plan, with the rejections and replaced names to report to the operator."""

    plan: Plan
    rejections: tuple[Rejection, ...]
    mapped: tuple[MappedName, ...]


def read_registrations(fact: MemberFact, config: PlanConfig) -> tuple[list[Registration], list[Rejection]]:
    """Return the servers that a member advertises, and a rejection for each invalid one.

    An invalid server does not affect the member's other servers.

    A member has a tag ``svc.BACKEND=PORT`` for each of its services, or the role and port tags of a single
    server. A service tag can list several servers, separated by spaces. A server is identified by its address
    if it is written as ``HOST:PORT`` or ``:PORT``, or if it is not the first in the list. Changing that
    address creates a different server instead of moving the existing one.
    """
    services = {tag.removeprefix(SERVICE): tag for tag in fact.tags if tag.startswith(SERVICE)}
    found = [
        each for name, tag in sorted(services.items()) for each in _read_service(fact, name, tag, config)
    ]
    single = _read_single(fact, config)
    if isinstance(single, Rejection) or (single is not None and single.backend not in services):
        found.append(single)
    if config.closed_backends:
        found = [_unless_closed(each, config) for each in found]
    registrations = [each for each in found if isinstance(each, Registration)]
    return registrations, [each for each in found if isinstance(each, Rejection)]


def _unless_closed(found: Registration | Rejection, config: PlanConfig) -> Registration | Rejection:
    if isinstance(found, Rejection) or found.endpoint in config.static_servers:
        return found
    closed = config.closed_backends.get(found.backend)
    if closed is None or found.endpoint in closed.endpoints:
        return found
    return Rejection(found.member, closed.reason, found.backend)


def service_addresses(fact: MemberFact, config: PlanConfig) -> frozenset[tuple[str, int]]:
    """Return the addresses of all services that a member advertises, also of those without a backend here."""
    values = (value for tag, value in fact.tags.items() if tag.startswith(SERVICE))
    found = (
        _read_endpoint(*split_service_address(token, fact.host), config)
        for text in values
        for token in text.split()
    )
    return frozenset(address for address in found if not isinstance(address, str))


def as_if_undrained(fact: MemberFact) -> MemberFact:
    """Return `fact` with the member's drained services restored, except those that have no address."""
    tags = {tag: value for tag, value in fact.tags.items() if value or in_name(tag) == tag}
    return replace(fact, tags=advertised(tags))


def _read_service(
    fact: MemberFact, backend: str, tag: str, config: PlanConfig
) -> Iterator[Registration | Rejection]:
    shown = backend if is_safe_name(backend) else "?"
    if backend not in config.backends:
        yield Rejection(fact.name, "this balancer has no such backend", shown, RejectionKind.UNKNOWN_BACKEND)
        return
    tokens = fact.tags[tag].split(" ")
    weights = advertised_weights(fact.tags, backend, tokens)
    member_weight, is_invalid = _read_member_weight(fact, config), has_invalid_weight(fact.tags, backend)
    known: set[str] = set()
    for index, token in enumerate(tokens):
        weight = weights.get(token) or member_weight
        endpoint = _read_endpoint(*split_service_address(token, fact.host), config)
        if isinstance(endpoint, str) or isinstance(weight, str):
            yield Rejection(fact.name, endpoint if isinstance(endpoint, str) else str(weight), shown)
            continue
        host, port = endpoint
        identity = str(port) if token.startswith(":") or ":" not in token else f"{host}:{port}"
        instance = identity if index or ":" in token else ""
        if instance not in known:
            known.add(instance)
            yield _registration(fact, backend, endpoint, weight, instance, is_invalid=is_invalid)


def _read_single(fact: MemberFact, config: PlanConfig) -> Registration | Rejection | None:
    """Return the registration in a member's role and port tags, a rejection, or None for another role."""
    if fact.tags.get(config.role_tag) != config.role:
        return None
    port = fact.tags.get(config.port_tag, config.default_port)
    if port is None:
        return Rejection(fact.name, "no port tag (see --default-port)")
    endpoint = _read_endpoint(fact.host, str(port), config)
    if isinstance(endpoint, str):
        return Rejection(fact.name, endpoint)
    backend = _tag(fact.tags, config.backend_tag, config.backends[0])
    if backend not in config.backends:
        return Rejection(fact.name, "backend is not configured", kind=RejectionKind.UNKNOWN_BACKEND)
    token = str(port)
    weight = advertised_weights(fact.tags, backend, [token]).get(token) or _read_member_weight(fact, config)
    if isinstance(weight, str):
        return Rejection(fact.name, weight)
    return _registration(
        fact, backend, endpoint, weight, "", is_invalid=has_invalid_weight(fact.tags, backend)
    )


def _registration(
    fact: MemberFact,
    backend: str,
    address: tuple[str, int],
    weight: Weight,
    instance: str,
    *,
    is_invalid: bool,
) -> Registration:
    share = weight.value if weight.is_share else 0.0
    # A server with a share needs a weight above 0, because the policy counts only such servers as serving.
    relative = DEFAULT_WEIGHT if share else int(weight.value)
    return Registration(backend, fact.name, *address, relative, instance, share, is_invalid)


def _read_member_weight(fact: MemberFact, config: PlanConfig) -> Weight | str:
    """Return the weight for the member's servers that have none, or why its `weight_tag` is invalid."""
    weight = parse_weight(_tag(fact.tags, config.weight_tag, str(config.default_weight)))
    return f"weight tag is not in 0..{MAX_WEIGHT}" if weight is None else Weight(weight)


def make_plan(registrations: Iterable[Registration], config: PlanConfig) -> Planned:
    """Return the plan in which each registration that fits has a unique name, id and endpoint.

    In a conflict within a backend, the member whose name sorts first bytewise wins, so that all load
    balancers make the same choice.

    Raises:
        LocalProtocolError: two registrations have the same key.
    """
    return Planner(config).plan(registrations)


class _BackendPlan(Struct, frozen=True):
    """What the sorted `registrations` of one backend become."""

    registrations: list[Registration]
    preferred: Mapping[Registration, Server]  # see `_preferred_server`
    backend: Backend
    rejections: list[Rejection]
    mapped: list[MappedName]


class Planner:
    """Makes plans like `make_plan`. Backends and servers that have not changed keep their objects."""

    __slots__ = ("_last", "config")

    def __init__(self, config: PlanConfig) -> None:
        self.config = config
        self._last: Mapping[str, _BackendPlan] = {}  # replaced as a whole, so that threads may share it

    def plan(self, registrations: Iterable[Registration]) -> Planned:
        """Return the plan for `registrations`, without those of backends that a reload has removed.

        Raises:
            LocalProtocolError: two registrations have the same key.
        """
        # Sorting str gives the bytewise order of the encoded names, because both follow the code points.
        groups = {name: list(group) for name, group in groupby(sorted(registrations), attrgetter("backend"))}
        parts = {
            name: self._plan_backend(name, groups.get(name, [])) for name in sorted(self.config.backends)
        }
        self._last = parts
        return Planned(
            Plan(tuple(part.backend for part in parts.values())),
            tuple(sorted(chain.from_iterable(part.rejections for part in parts.values()))),
            tuple(sorted(chain.from_iterable(part.mapped for part in parts.values()))),
        )

    def _plan_backend(self, name: str, registrations: list[Registration]) -> _BackendPlan:
        last = self._last.get(name)
        if last is not None and last.registrations == registrations:
            return last
        if len({(each.member, each.instance) for each in registrations}) < len(registrations):
            raise LocalProtocolError("a server was planned twice: pass one registration per server")
        known = {} if last is None else last.preferred
        preferred = {each: known.get(each) or _preferred_server(each) for each in registrations}
        servers, rejections = _make_servers(preferred, self.config)
        rejections += {
            Rejection(r.member, INVALID_WEIGHT, name, RejectionKind.WEIGHT)
            for r in registrations
            if r.has_invalid_weight
        }
        mapped = [MappedName(s.member, s.name) for s in servers if s.name.partition(":")[0] != s.member]
        return _BackendPlan(registrations, preferred, Backend(name, servers), rejections, mapped)


def plan_members(facts: Iterable[MemberFact], config: PlanConfig) -> Planned:
    """Return the plan with the servers of all alive and leaving members. No other server is kept."""
    registrations: list[Registration] = []
    rejections: list[Rejection] = []
    for fact in facts:
        if fact.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
            found, rejected = read_registrations(as_if_undrained(fact), config)
            registrations += found
            rejections += rejected
    planned = make_plan(registrations, config)
    return Planned(planned.plan, tuple(sorted((*planned.rejections, *rejections))), planned.mapped)


def _read_endpoint(address: str, port_text: str, config: PlanConfig) -> tuple[str, int] | str:
    """Return the validated host and port, or the reason why they are rejected."""
    host, reason = parse_host(address, config.allowed_networks, allow_loopback=config.allow_loopback)
    if reason:
        return reason
    port = parse_port(port_text)
    if port is None:
        return "port tag is not a port"
    if is_own_listener(host, port, config.own_listeners, config.own_hosts):
        return "address is a listener of this load balancer"
    return host, port


def _tag(tags: Mapping[str, str], key: str | None, default: str) -> str:
    return default if key is None else tags.get(key, default)


def _preferred_server(registration: Registration) -> Server:
    """Return the server for `registration` if nothing conflicts. Its name is "" if the member's is unsafe."""
    label, member = registration.label, registration.member
    fields = (registration.backend, registration.host, registration.port, registration.weight)
    return Server(
        label if is_safe_name(member) else "", member, *fields, server_id(label), registration.instance
    )


def _make_servers(
    preferred: Mapping[Registration, Server], config: PlanConfig
) -> tuple[tuple[Server, ...], list[Rejection]]:
    """Return the servers and rejections of one backend. `preferred` must be sorted by member name."""
    servers: dict[Registration, Server] = {}
    rejected: list[Rejection] = []
    unchanged_names = {server.name for server in preferred.values()} - config.reserved_names - {""}
    names = unchanged_names | config.reserved_names
    endpoints: set[tuple[str, str, int]] = set()
    ids: set[int] = set()
    for registration, server in preferred.items():
        endpoint = registration.endpoint
        name = server.name if server.name in unchanged_names else _free_name(registration.label, names)
        # If the operator's own line has this endpoint, that line is drained as needed and none is added.
        name = config.static_servers.get(endpoint, name)
        if name is None:
            rejected.append(Rejection(registration.member, "name cannot be told apart from others"))
        elif endpoint in endpoints:
            rejected.append(Rejection(registration.member, "address belongs to another member"))
        elif len(servers) == config.max_servers_per_backend:
            rejected.append(Rejection(registration.member, f"backend is full ({len(servers)} servers)"))
        else:
            number = _free_id(server.id, ids)
            names.add(name)
            endpoints.add(endpoint)
            ids.add(number)
            is_preferred = name == server.name and number == server.id
            servers[registration] = server if is_preferred else replace(server, name=name, id=number)
    return tuple(sorted(_weighted(servers), key=attrgetter("name"))), rejected


def _weighted(servers: Mapping[Registration, Server]) -> Iterable[Server]:
    """Return the servers of one backend, with weights that give each server its share of the requests."""
    if not any(map(attrgetter("share"), servers)):
        return servers.values()
    weights = haproxy_weights(
        [Weight(r.share, is_share=True) if r.share else Weight(r.weight) for r in servers]
    )
    return [replace(server, weight=weight) for server, weight in zip(servers.values(), weights, strict=True)]


def _free_name(label: str, taken: Set[str]) -> str | None:
    # The replacement ends in a hash of `label`. If another member has exactly that name, that member keeps it
    # and a longer hash is tried. An attacker who takes the names of all lengths can keep `label`
    # out of the plan, but can never impersonate it.
    names = (replaced_name(label, digits) for digits in HASH_DIGITS)
    return next((name for name in names if name not in taken), None)


def _free_id(number: int, taken: Set[int]) -> int:
    while number in taken:
        number = number % MAX_SERVER_ID + 1
    return number
