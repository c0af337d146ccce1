"""The arguments of ``bind`` lines: an address, optionally followed by options. The module does no I/O."""

from collections.abc import Container, Iterable, Iterator
from itertools import combinations

from gossip.errors import ConfigError
from lb.haproxy.config.bind import Listener, parse_listener
from lb.policy.validation import WILDCARDS

_ALL_ADDRESSES = ("", "*")
_SINGLE_SOCKET_OPTIONS = frozenset(("id", "name", "namespace", "guid-prefix"))
"""Options that cannot be copied to a second socket."""


def listener_of(bind: str) -> Listener:
    """Return the address of `bind`, which has passed `lb.haproxy.render.values.check_binds`."""
    return next(parse_listener(bind.partition(" ")[0]))


def wildcard_port(bind: str) -> int | None:
    """Return the port if `bind` is written as ``:PORT`` or ``*:PORT``, which includes IPv6."""
    address, *options = bind.split()
    host, _, port = address.rpartition(":")
    return int(port) if host in _ALL_ADDRESSES and _SINGLE_SOCKET_OPTIONS.isdisjoint(options) else None


def with_ipv6(binds: Iterable[str], ports: Container[int]) -> Iterator[str]:
    """Yield `binds`, each followed by its IPv6 equivalent if its `wildcard_port` is one of `ports`."""
    for bind in binds:
        yield bind
        port = wildcard_port(bind)
        if port is not None and port in ports:
            _, space, options = bind.partition(" ")
            yield f"[::]:{port} v6only{space}{options}"


def has_tls(bind: str) -> bool:
    """Return whether HAProxy terminates TLS on `bind`."""
    return "ssl" in bind.split()[1:]


def check_distinct(owners: Iterable[tuple[str, str]]) -> None:
    """Check that no two settings listen on one address. `owners` holds the setting's name for each bind.

    HAProxy would accept such a configuration, and distribute the connections between both listeners.

    Raises:
        ConfigError: two addresses overlap.
    """
    listeners = [(owner, listener_of(bind)) for owner, bind in owners]
    for (first_owner, first), (second_owner, second) in combinations(listeners, 2):
        hosts = {first.host, second.host}
        is_same_host = len(hosts) == 1 or not hosts.isdisjoint(WILDCARDS)
        if first_owner != second_owner and first.port == second.port and is_same_host:
            raise ConfigError(
                f"{first_owner} and {second_owner} both use port {first.port}: give each its own port"
            )


def check_not_identical(owners: Iterable[tuple[str, str]]) -> None:
    """Like `check_distinct`, but allow a specific address or interface beside a wildcard, which it overrides.

    Raises:
        ConfigError: two settings have the same address.
    """
    first_owners: dict[Listener, str] = {}
    for owner, bind in owners:
        if not {"interface", "namespace"}.isdisjoint(bind.split()):
            continue
        listener = listener_of(bind)
        first_owner = first_owners.setdefault(listener, owner)
        if first_owner != owner:
            raise ConfigError(f"{first_owner} and {owner} both listen on {listener}: give each its own port")
