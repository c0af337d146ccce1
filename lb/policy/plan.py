"""Turns members and their tags into a plan: the backends and the servers of each backend.

There are two steps. `read_registrations` validates the tags of one member and returns the servers that it
advertises. `make_plan` then gives each registration a server name and an id that are unique in its backend.
It also converts shares of the requests into weights (see `lb.policy.shares`). The same registrations always
give the same plan, whatever their order.

Rejections and replaced names are returned as data, so that the caller can log each of them once.
"""

from collections.abc import Iterable, Iterator, Mapping, Set
from hashlib import sha256
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.protocol import in_name
from gossip.drain.turns import DEFAULT_MAX_UNAVAILABLE
from gossip.errors import ConfigError, LocalProtocolError
from gossip.host_port import MAX_PORT, host_port
from gossip.serf.members import MemberStatus
from gossip.serf.tags import SERVICE, split_service_address
from gossip.weights import DEFAULT_WEIGHT, MAX_WEIGHT, Weight, advertised_weights, has_invalid_weight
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

MAX_BACKENDS = 64
NO_BACKEND = "this balancer has no such backend"
NOT_CONFIGURED = "backend is not configured"
INVALID_WEIGHT = f"its weight is neither a number in 0..{MAX_WEIGHT} nor a share such as 5%"
"""The reason of a `Rejection` that rejects only a weight. The server stays in the plan."""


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
    # The addresses on which the load balancer and its agent listen. They are rejected as servers.
    own_listeners: frozenset[tuple[str, int]] = frozenset()
    own_hosts: frozenset[str] = frozenset()  # addresses of this machine, besides loopback
    default_weight: int = DEFAULT_WEIGHT  # out of 256, so that it can be scaled both up and down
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


class MemberFact(Struct, frozen=True):
    """What gossip knows about one member. The member chooses these values, so they are untrusted."""

    name: str
    status: MemberStatus
    host: str  # an IP address as text
    tags: Mapping[str, str]


ServerKey = tuple[str, str, str]
"""Identifies a server by member name, backend and instance (see `Registration.instance`)."""


class Registration(Struct, frozen=True, order=True):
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


class Rejection(Struct, frozen=True, order=True):
    """The reason why a member, or one of its services, was not accepted as a server."""

    member: str
    reason: str  # contains no text from the member, so it is safe to print
    service: str = ""  # the service's backend name, or "?" if that name is unsafe

    def __str__(self) -> str:
        """Return the reason, prefixed with the service if only that service was rejected."""
        return f"service {self.service}: {self.reason}" if self.service else self.reason


class MappedName(Struct, frozen=True, order=True):
    """A member whose name cannot be used in the configuration, and the server name that replaces it."""

    member: str
    server: str


class Server(Struct, frozen=True):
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
    def address(self) -> str:
        """The address as ``host:port``, with an IPv6 host in brackets."""
        return host_port(self.host, self.port)


class Backend(Struct, frozen=True):
    """A backend and its servers, sorted bytewise by name."""

    name: str
    servers: tuple[Server, ...]


class Plan(Struct, frozen=True):
    """The part of the configuration that depends on members: all backends, sorted bytewise by name."""

    backends: tuple[Backend, ...]
    reason: str = ""  # why it differs from the previous plan, for a log
    settled_in: float = 0.0  # seconds from the oldest of its changes to the decision

    @property
    def servers(self) -> tuple[Server, ...]:
        """All servers, sorted by backend and name."""
        return tuple(server for backend in self.backends for server in backend.servers)

    @property
    def digest(self) -> str:
        """The SHA-256 (hex) of the backends and servers. Load balancers that agree have the same digest."""
        lines = [f"backend {backend.name}" for backend in self.backends]
        lines += [f"{s.backend} {s.name} {s.address} {s.id} {s.weight}" for s in self.servers]
        return sha256("\n".join(lines).encode()).hexdigest()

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
    registrations = [each for each in found if isinstance(each, Registration)]
    return registrations, [each for each in found if isinstance(each, Rejection)]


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
    restored = {in_name(tag): value for tag, value in fact.tags.items() if value and in_name(tag) != tag}
    return replace(fact, tags={**fact.tags, **restored}) if restored else fact


def _read_service(
    fact: MemberFact, backend: str, tag: str, config: PlanConfig
) -> Iterator[Registration | Rejection]:
    shown = backend if is_safe_name(backend) else "?"
    if backend not in config.backends:
        yield Rejection(fact.name, NO_BACKEND, shown)
        return
    tokens = fact.tags[tag].split(" ")
    weights = advertised_weights(fact.tags, backend, tokens)
    known: set[str] = set()
    for index, token in enumerate(tokens):
        weight = weights.get(token) or _read_member_weight(fact, config)
        endpoint = _read_endpoint(*split_service_address(token, fact.host), config)
        if isinstance(endpoint, str) or isinstance(weight, str):
            yield Rejection(fact.name, endpoint if isinstance(endpoint, str) else str(weight), shown)
            continue
        host, port = endpoint
        identity = str(port) if token.startswith(":") or ":" not in token else f"{host}:{port}"
        instance = identity if index or ":" in token else ""
        if instance not in known:
            known.add(instance)
            yield _registration(fact, backend, endpoint, weight, instance)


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
        return Rejection(fact.name, NOT_CONFIGURED)
    token = str(port)
    weight = advertised_weights(fact.tags, backend, [token]).get(token) or _read_member_weight(fact, config)
    if isinstance(weight, str):
        return Rejection(fact.name, weight)
    return _registration(fact, backend, endpoint, weight)


def _registration(
    fact: MemberFact, backend: str, address: tuple[str, int], weight: Weight, instance: str = ""
) -> Registration:
    share = weight.value if weight.is_share else 0.0
    # A server with a share needs a weight above 0, because the policy counts only such servers as serving.
    relative = DEFAULT_WEIGHT if share else int(weight.value)
    is_invalid = has_invalid_weight(fact.tags, backend)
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
    # Sorting str gives the bytewise order of the encoded names, because both follow the code points.
    ordered = sorted(registrations)
    keys = [registration.key for registration in ordered]
    if len(set(keys)) < len(keys):
        raise LocalProtocolError("a server was planned twice: pass one registration per server")
    rejections = list(
        {Rejection(r.member, INVALID_WEIGHT, r.backend) for r in ordered if r.has_invalid_weight}
    )
    servers: dict[str, tuple[Server, ...]] = {}
    for backend, group in groupby(ordered, lambda registration: registration.backend):
        servers[backend], rejected = _make_servers(list(group), config)
        rejections += rejected
    backends = tuple(Backend(name, servers.pop(name, ())) for name in sorted(config.backends))
    assert not servers, "a registration was read with a different configuration"
    plan = Plan(backends)
    mapped = [MappedName(s.member, s.name) for s in plan.servers if s.name.partition(":")[0] != s.member]
    return Planned(plan, tuple(sorted(rejections)), tuple(sorted(mapped)))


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


def _make_servers(
    registrations: list[Registration], config: PlanConfig
) -> tuple[tuple[Server, ...], list[Rejection]]:
    """Return the servers and rejections of one backend. `registrations` must be sorted by member name."""
    servers: list[Server] = []
    wanted: list[Weight] = []
    rejected: list[Rejection] = []
    unchanged_names = {
        registration.label for registration in registrations if is_safe_name(registration.member)
    } - config.reserved_names
    names = unchanged_names | config.reserved_names
    endpoints: set[tuple[str, str, int]] = set()
    ids: set[int] = set()
    for registration in registrations:
        is_kept = is_safe_name(registration.member) and registration.label in unchanged_names
        name = registration.label if is_kept else _free_name(registration.label, names)
        # If the operator's own line has this endpoint, that line is drained as needed and none is added.
        name = config.static_servers.get(registration.endpoint, name)
        if name is None:
            rejected.append(Rejection(registration.member, "name cannot be told apart from others"))
        elif registration.endpoint in endpoints:
            rejected.append(Rejection(registration.member, "address belongs to another member"))
        elif len(servers) == config.max_servers_per_backend:
            rejected.append(Rejection(registration.member, f"backend is full ({len(servers)} servers)"))
        else:
            number = _free_id(server_id(registration.label), ids)
            names.add(name)
            endpoints.add(registration.endpoint)
            ids.add(number)
            fields = (registration.backend, registration.host, registration.port, registration.weight)
            servers.append(Server(name, registration.member, *fields, number, registration.instance))
            share = registration.share
            wanted.append(Weight(share, is_share=True) if share else Weight(registration.weight))
    weighted = (replace(s, weight=weight) for s, weight in zip(servers, haproxy_weights(wanted), strict=True))
    return tuple(sorted(weighted, key=lambda server: server.name)), rejected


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
