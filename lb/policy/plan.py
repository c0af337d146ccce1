"""Members and their tags become backends and servers: equal inputs give equal plans, in any order.

First `read_registrations` judges one member on its own; then `make_plan` gives every claim a server name and
an id that are unique in the file. Refusals and renames are returned as data: the caller logs each once.
"""

from collections.abc import Iterable, Iterator, Mapping, Set
from hashlib import sha256
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.protocol import in_name
from gossip.errors import ConfigError, LocalProtocolError
from gossip.host_port import MAX_PORT, host_port
from gossip.serf.members import MemberStatus
from gossip.serf.tags import SERVICE, service_place
from lb.policy.validation import (
    HASH_DIGITS,
    MAX_SERVER_ID,
    MAX_WEIGHT,
    PRIVATE_NETWORKS,
    Network,
    is_clean,
    is_own,
    parse_host,
    parse_port,
    parse_weight,
    replaced_name,
    server_id,
)

MAX_BACKENDS = 64
NO_BACKEND = "this balancer has no such backend"
NOT_CONFIGURED = "backend is not configured"


class PlanConfig(Struct, frozen=True, kw_only=True):
    """Which members are servers, and what they may ask for.

    Raises:
        ConfigError: a backend name is unusable or given twice, or a number is out of range.
    """

    role_tag: str = "role"
    role: str = "backend"
    port_tag: str = "port"
    weight_tag: str | None = None
    backend_tag: str | None = None  # if the tag is absent or this is None: the first of `backends`
    backends: tuple[str, ...] = ("web",)
    allowed_networks: tuple[Network, ...] = PRIVATE_NETWORKS
    allow_loopback: bool = False
    max_servers_per_backend: int = 1000
    default_port: int | None = None  # for members without a port tag; None: they are no servers
    reserved_names: frozenset[str] = frozenset()  # server names used by the template itself
    static_servers: Mapping[
        tuple[str, str, int], str
    ] = {}  # names of a person's own servers, by `Registration.place`
    own_listeners: frozenset[tuple[str, int]] = frozenset()  # the balancer's and the agent's: never servers
    own_hosts: frozenset[str] = frozenset()  # addresses of this machine, besides loopback
    default_weight: int = 100  # of 256: leaves room for percentages in both directions

    def __post_init__(self) -> None:
        """Check the values, which a person wrote."""
        if not 1 <= len(self.backends) <= MAX_BACKENDS:
            raise ConfigError(f"{len(self.backends)} backends: give 1 to {MAX_BACKENDS}")
        for name in self.backends:
            if not is_clean(name):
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
    """Gossip's facts about one member; every word comes from the member itself."""

    name: str
    status: MemberStatus
    host: str  # an IP address as text
    tags: Mapping[str, str]


ServerKey = tuple[str, str, str]
"""A server of a member: the member's name, the backend, and which one of several there."""


class Registration(Struct, frozen=True, order=True):
    """A place in a backend that a member asks for, checked on its own."""

    backend: str
    member: str
    host: str  # canonical
    port: int
    weight: int
    instance: str = ""  # the place, as far as it differs from the agent's; "": the member's one server there

    @property
    def key(self) -> ServerKey:
        """Which server of which member this is."""
        return self.member, self.backend, self.instance

    @property
    def label(self) -> str:
        """The name of the server, as far as its member's name may be in a file."""
        return f"{self.member}:{self.instance}" if self.instance else self.member

    @property
    def place(self) -> tuple[str, str, int]:
        """The part that only one server can have: backend, host and port."""
        return self.backend, self.host, self.port

    @property
    def address(self) -> tuple[str, int]:
        """The host and the port."""
        return self.host, self.port


class Rejection(Struct, frozen=True, order=True):
    """A member that asked to be a server and was refused, or one of its services."""

    member: str
    reason: str  # only our own words: safe to print
    service: str = ""  # the name of its backend, as far as that is safe

    def __str__(self) -> str:
        """Return the reason, with the service if only that is refused."""
        return f"service {self.service}: {self.reason}" if self.service else self.reason


class MappedName(Struct, frozen=True, order=True):
    """A member whose name may not be in the file, and the server name that it got instead."""

    member: str
    server: str


class Server(Struct, frozen=True):
    """One server line."""

    name: str
    member: str  # as gossiped: must never be rendered
    backend: str
    host: str
    port: int
    weight: int
    id: int
    instance: str = ""

    @property
    def key(self) -> ServerKey:
        """The key of the claim behind it."""
        return self.member, self.backend, self.instance

    @property
    def address(self) -> str:
        """``host:port``, an IPv6 host in brackets."""
        return host_port(self.host, self.port)


class Backend(Struct, frozen=True):
    """A backend and its servers, sorted bytewise by name."""

    name: str
    servers: tuple[Server, ...]


class Plan(Struct, frozen=True):
    """Everything that depends on members: all configured backends, sorted bytewise by name."""

    backends: tuple[Backend, ...]
    reason: str = ""  # why it differs from the previous plan, for a log
    settled_in: float = 0.0  # seconds from the oldest of its changes to the decision

    @property
    def servers(self) -> tuple[Server, ...]:
        """All servers, by backend and name."""
        return tuple(server for backend in self.backends for server in backend.servers)

    @property
    def digest(self) -> str:
        """SHA-256 (hex) of backends and servers: two load balancers must agree on it."""
        lines = [f"backend {backend.name}" for backend in self.backends]
        lines += [f"{s.backend} {s.name} {s.address} {s.id} {s.weight}" for s in self.servers]
        return sha256("\n".join(lines).encode()).hexdigest()

    def because(self, reason: str, settled_in: float = 0.0) -> "Plan":
        """Return the same servers, with a reason."""
        return Plan(self.backends, reason, settled_in)

    def emptied(self) -> "Plan":
        """Return the same backends without servers."""
        return Plan(tuple(Backend(backend.name, ()) for backend in self.backends))


class Planned(Struct, frozen=True):
    """A plan, and the refusals and renames for a person."""

    plan: Plan
    rejections: tuple[Rejection, ...]
    mapped: tuple[MappedName, ...]


def read_registrations(fact: MemberFact, config: PlanConfig) -> tuple[list[Registration], list[Rejection]]:
    """Return the places that a member asks for, and what is refused: one thing alone, the rest counts.

    It has a tag ``svc.BACKEND=PORT`` for each of its services, or the role and the port of a single server.
    Further servers of a service follow after blanks. With ``HOST:PORT`` or ``:PORT``, and behind the first
    one, a server is known by its place: another place is another server.
    """
    services = {tag.removeprefix(SERVICE): tag for tag in fact.tags if tag.startswith(SERVICE)}
    found = [
        each for name, tag in sorted(services.items()) for each in _read_service(fact, name, tag, config)
    ]
    single = _read_single(fact, config)
    if isinstance(single, Rejection) or (single is not None and single.backend not in services):
        found.append(single)
    claims = [each for each in found if isinstance(each, Registration)]
    return claims, [each for each in found if isinstance(each, Rejection)]


def service_addresses(fact: MemberFact, config: PlanConfig) -> frozenset[tuple[str, int]]:
    """Return the addresses of all services that a member advertises, also of those without a backend here."""
    values = (value for tag, value in fact.tags.items() if tag.startswith(SERVICE))
    found = (_read_place(*service_place(word, fact.host), config) for text in values for word in text.split())
    return frozenset(address for address in found if not isinstance(address, str))


def as_if_undrained(fact: MemberFact) -> MemberFact:
    """Return `fact` as if its member wanted requests at all its servers; one without a place has none."""
    out = {in_name(tag): value for tag, value in fact.tags.items() if value and in_name(tag) != tag}
    return replace(fact, tags={**fact.tags, **out}) if out else fact


def _read_service(
    fact: MemberFact, backend: str, tag: str, config: PlanConfig
) -> Iterator[Registration | Rejection]:
    shown = backend if is_clean(backend) else "?"
    if backend not in config.backends:
        yield Rejection(fact.name, NO_BACKEND, shown)
        return
    weight = _read_weight(fact, config)
    known: set[str] = set()
    for index, word in enumerate(fact.tags[tag].split(" ")):
        place = _read_place(*service_place(word, fact.host), config)
        if isinstance(place, str) or isinstance(weight, str):
            yield Rejection(fact.name, place if isinstance(place, str) else str(weight), shown)
            continue
        host, port = place
        own = str(port) if word.startswith(":") or ":" not in word else f"{host}:{port}"
        instance = own if index or ":" in word else ""
        if instance not in known:
            known.add(instance)
            yield Registration(backend, fact.name, host, port, weight, instance)


def _read_single(fact: MemberFact, config: PlanConfig) -> Registration | Rejection | None:
    """Return the claim of a member's only server, why it is refused, or None if it wants none."""
    if fact.tags.get(config.role_tag) != config.role:
        return None
    port = fact.tags.get(config.port_tag, config.default_port)
    if port is None:
        return Rejection(fact.name, "no port tag (see --default-port)")
    place = _read_place(fact.host, str(port), config)
    if isinstance(place, str):
        return Rejection(fact.name, place)
    backend = _tag(fact.tags, config.backend_tag, config.backends[0])
    if backend not in config.backends:
        return Rejection(fact.name, NOT_CONFIGURED)
    weight = _read_weight(fact, config)
    return (
        Rejection(fact.name, weight)
        if isinstance(weight, str)
        else Registration(backend, fact.name, *place, weight)
    )


def _read_weight(fact: MemberFact, config: PlanConfig) -> int | str:
    """Return the member's weight, or why it has none."""
    weight = parse_weight(_tag(fact.tags, config.weight_tag, str(config.default_weight)))
    return f"weight tag is not in 0..{MAX_WEIGHT}" if weight is None else weight


def make_plan(claims: Iterable[Registration], config: PlanConfig) -> Planned:
    """Return the plan in which each claim, if there is room, has its own name, id and place.

    Within a backend, the bytewise first member wins, so that two load balancers decide alike.

    Raises:
        LocalProtocolError: a server is claimed twice.
    """
    # str order is the bytewise order of the encoded names: both follow code points
    ordered = sorted(claims)
    keys = [claim.key for claim in ordered]
    if len(set(keys)) < len(keys):
        raise LocalProtocolError("a server was planned twice: pass one claim for each")
    rejections: list[Rejection] = []
    servers: dict[str, tuple[Server, ...]] = {}
    for backend, group in groupby(ordered, lambda claim: claim.backend):
        servers[backend], refused = _fill(list(group), config)
        rejections += refused
    backends = tuple(Backend(name, servers.pop(name, ())) for name in sorted(config.backends))
    assert not servers, "a claim came from read_claim with another configuration"
    plan = Plan(backends)
    mapped = [MappedName(s.member, s.name) for s in plan.servers if s.name.partition(":")[0] != s.member]
    return Planned(plan, tuple(sorted(rejections)), tuple(sorted(mapped)))


def plan_members(facts: Iterable[MemberFact], config: PlanConfig) -> Planned:
    """Return the plan for members as they are now: alive and leaving ones are in, none is held."""
    claims: list[Registration] = []
    rejections: list[Rejection] = []
    for fact in facts:
        if fact.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
            found, refused = read_registrations(as_if_undrained(fact), config)
            claims += found
            rejections += refused
    planned = make_plan(claims, config)
    return Planned(planned.plan, tuple(sorted((*planned.rejections, *rejections))), planned.mapped)


def _read_place(address: str, port_text: str, config: PlanConfig) -> tuple[str, int] | str:
    """Return a host and a port, or why a server may not be there."""
    host, refusal = parse_host(address, config.allowed_networks, allow_loopback=config.allow_loopback)
    if refusal:
        return refusal
    port = parse_port(port_text)
    if port is None:
        return "port tag is not a port"
    if is_own(host, port, config.own_listeners, config.own_hosts):
        return "address is a listener of this load balancer"
    return host, port


def _tag(tags: Mapping[str, str], key: str | None, default: str) -> str:
    return default if key is None else tags.get(key, default)


def _fill(claims: list[Registration], config: PlanConfig) -> tuple[tuple[Server, ...], list[Rejection]]:
    """Make the servers of one backend; `claims` are sorted by the members' names."""
    servers: list[Server] = []
    refused: list[Rejection] = []
    keepers = {claim.label for claim in claims if is_clean(claim.member)} - config.reserved_names
    names = keepers | config.reserved_names
    places: set[tuple[str, str, int]] = set()
    ids: set[int] = set()
    for claim in claims:
        is_kept = is_clean(claim.member) and claim.label in keepers
        name = claim.label if is_kept else _free_name(claim.label, names)
        name = config.static_servers.get(
            claim.place, name
        )  # the server is there already: drained, never listed
        if name is None:
            refused.append(Rejection(claim.member, "name cannot be told apart from others"))
        elif claim.place in places:
            refused.append(Rejection(claim.member, "address belongs to another member"))
        elif len(servers) == config.max_servers_per_backend:
            refused.append(Rejection(claim.member, f"backend is full ({len(servers)} servers)"))
        else:
            number = _free_id(server_id(claim.label), ids)
            names.add(name)
            places.add(claim.place)
            ids.add(number)
            place = (claim.backend, claim.host, claim.port, claim.weight)
            servers.append(Server(name, claim.member, *place, number, claim.instance))
    return tuple(sorted(servers, key=lambda server: server.name)), refused


def _free_name(label: str, taken: Set[str]) -> str | None:
    # The replaced name ends in a hash of `label`. If another member announces just that name, it keeps it,
    # and the hash gets longer. Whoever announces all lengths can keep `label` out, but never pass for it.
    names = (replaced_name(label, digits) for digits in HASH_DIGITS)
    return next((name for name in names if name not in taken), None)


def _free_id(number: int, taken: Set[int]) -> int:
    while number in taken:
        number = number % MAX_SERVER_ID + 1
    return number
