"""Decides whether a configuration change can be applied through the Runtime API, or needs a reload.

The Runtime API can add and remove servers, and change their addresses and weights. `find_change` compares the
running file with the desired file. If they differ only in those ways, it returns the changes to make.

Any other difference needs a reload, which may be delayed. In the meantime, `with_servers_of` builds an
intermediate file: the running configuration with the desired servers. The module does no I/O.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain, pairwise

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.api.server_commands import SAFE_TOKEN, NewServer, ServerChange, Version
from lb.haproxy.config.addresses import Addresses
from lb.haproxy.config.managed_block import has_managed_block, managed_line_numbers
from lb.haproxy.config.outline import Outline, differing_servers, outline
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    Line,
    Section,
    ServerAddress,
    ServerName,
    renew_digest,
    sections,
    unquoted,
)
from lb.haproxy.config.user_config import Proxy, UserConfig
from lb.policy.validation import is_server_name, parse_weight

OMITTED = ("tcp-ut",)
"""Options that ``add server`` never accepts, and that a server can do without until the next reload."""
REFUSED = frozenset(("disabled", "log-proto", "max-reuse", "namespace", "non-stick", "redir", "socks4"))
"""Options that force a reload, because ``add server`` rejects them or (``disabled``) does not keep them."""
CANCELS = {"no-check": "check", "no-check-ssl": "check-ssl", "stick": "non-stick", "enabled": "disabled"}
"""Options that ``add server`` rejects, each mapped to the option that it cancels."""
COOKIES_SINCE: Version = (3, 0)
"""The first version that was seen to accept ``cookie`` in ``add server``."""
COOKIE = re.compile(r"\s+cookie\s+\S+")
DYNAMIC = re.compile(r"(roundrobin|leastconn|first|random)\b.*")
"""The ``balance`` algorithms that allow runtime changes. Other algorithms need consistent hashing."""
DNS_OPTIONS = ("init-addr", "resolvers", "resolve-prefer", "resolve-net", "resolve-opts")
"""DNS options, which ``add server`` rejects. They have no effect on a server with an IP address."""


class _Server(Struct, frozen=True):
    """A parsed ``server`` line. `words` holds its options."""

    address: ServerAddress
    words: tuple[str, ...]

    @property
    def weight(self) -> int | None:
        """The server's weight, or None if the line has no weight."""
        given = [value for word, value in pairwise(self.words) if word == "weight"]
        return parse_weight(given[-1]) if given else None

    def can_become(self, other: "_Server") -> bool:
        """Return whether `other` differs from this server only in address and weight."""
        return self._options_without_weight() == other._options_without_weight()

    def _options_without_weight(self) -> tuple[str, ...]:
        if self.weight is None:
            return self.words
        at = self.words.index("weight")
        return (*self.words[:at], *self.words[at + 2 :])


def find_change(
    running: bytes,
    wanted: bytes,
    present: Addresses | None = None,
    version: Version = COOKIES_SINCE,
    *,
    is_certain: bool = True,
) -> ServerChange | None:
    """Return the runtime changes that turn `running` into `wanted`, or None if a reload is needed.

    `present` holds the servers that the worker actually has, if runtime commands may have changed them.
    `is_certain` says whether the worker is known to have loaded `running`. If not, a server in `present` that
    only `wanted` lists is assumed to have the options in `wanted`. A change that this HAProxy `version` is
    known to reject needs a reload.
    """
    first, second = outline(running), outline(wanted)
    if first.other_lines != second.other_lines:
        return None
    candidates = differing_servers(first, second)
    candidates |= set() if present is None else first.addresses.differing(present)
    old, new = _servers(first, candidates), _servers(second, candidates)
    old = _as_present(old if is_certain else {**new, **old}, present)
    changed = [(old[name], new[name]) for name in sorted(new.keys() & old.keys()) if old[name] != new[name]]
    added = [new[name] for name in sorted(new.keys() - old.keys())]
    removed = [old[name] for name in sorted(old.keys() - new.keys())]
    weighted = [after for before, after in changed if after.weight != before.weight]
    backends = {server.address.name.backend for server in added}
    affected = backends | {server.address.name.backend for server in weighted}
    proxies = _proxies(wanted, affected)
    created = tuple(_new_server(server, proxies.get(server.address.name.backend)) for server in added)
    addresses = [server.address for server in (*added, *chain.from_iterable(changed))]
    names = [server.address.name.server for server in (*added, *removed, *chain.from_iterable(changed))]
    is_possible = (
        affected <= proxies.keys()
        and all(_is_dynamic(proxy) for proxy in proxies.values())
        and not any(_first_rejected(server.options, version) for server in created)
        and all(address.host for address in addresses)  # HAProxy resolves host names only at startup
        and all(map(is_server_name, names))
        and all(SAFE_TOKEN.fullmatch(word) for server in created for word in server.options)
        and all(before.can_become(after) for before, after in changed)
    )
    if not is_possible:
        return None
    return ServerChange(
        added=created,
        removed=tuple(server.address.name for server in removed),
        moved=tuple(after.address for before, after in changed if before.address != after.address),
        weighted=tuple((s.address.name, _weight_in(proxies[s.address.name.backend], s)) for s in weighted),
        dynamic_cookie_backends=frozenset(name for name in backends if _makes_cookies(proxies[name])),
    )


def _as_present(
    servers: Mapping[ServerName, _Server], present: Mapping[ServerName, ServerAddress] | None
) -> Mapping[ServerName, _Server]:
    """Return the `servers` that the worker actually has, with the addresses that the worker reports."""
    if present is None:
        return servers
    # A server with a host name keeps its entry, because HAProxy resolves that address itself.
    found = {name: server for name, server in servers.items() if name in present}
    return {name: _Server(present[name], s.words) if s.address.host else s for name, s in found.items()}


def with_servers_of(wanted: bytes, running: bytes, version: Version = COOKIES_SINCE) -> bytes:
    """Return `running` with its servers replaced by the servers that `wanted` has in the same backends.

    A server that only a reload can change is left as it is, and so are the operator's own ``server`` lines.
    If this HAProxy `version` cannot set a cookie at runtime, new servers are added without their cookie.

    Raises:
        ConfigError: a managed block in one of the files is damaged.
    """
    old, new = (_servers(each, each.addresses) for each in (outline(running), outline(wanted)))
    wanted_lines = _managed_lines(wanted)
    backends = {section.name for section in sections(wanted) if section.keyword in BACKEND_SECTIONS}
    texts = dict(enumerate(running.decode("utf-8", "surrogateescape").split("\n"), 1))
    marked = managed_line_numbers(running) if has_managed_block(running) else frozenset()
    for section in sections(running):
        if section.keyword in BACKEND_SECTIONS and section.name in backends:
            added = [wanted_lines[n].text for n in wanted_lines if n.backend == section.name and n not in old]
            if version < COOKIES_SINCE:
                added = [COOKIE.sub("", text) for text in added]
            end = _end_of(section, marked)
            texts[end] = "\n".join((texts[end], *added))
    for name, line in _managed_lines(running).items():
        if name in new and name in wanted_lines and old[name].can_become(new[name]):
            texts[line.number] = texts[line.number].replace(line.text, wanted_lines[name].text, 1)
        elif name not in new and name.backend in backends:
            rest = texts.pop(line.number).removeprefix(line.text).removeprefix("\n")
            texts |= {line.number: rest} if rest else {}
    return renew_digest(
        "\n".join(text for _, text in sorted(texts.items())).encode("utf-8", "surrogateescape")
    )


def _managed_lines(content: bytes) -> Mapping[ServerName, Line]:
    """Return the ``server`` lines that gossip-lb manages, as opposed to those that the operator wrote."""
    marked = managed_line_numbers(content) if has_managed_block(content) else None
    return {
        ServerName(section.name, unquoted(line.words[1])): line
        for section in sections(content)
        for line in section.lines
        if _is_server(section, line.words) and (marked is None or line.number in marked)
    }


def _end_of(section: Section, marked: frozenset[int]) -> int:
    """Return the line after which to add servers: the section's last managed line, or else its last line."""
    numbers = [section.header.number, *(line.number for line in section.lines)]
    return max([number for number in numbers if number in marked] or numbers)


def _servers(parsed: Outline, names: Iterable[ServerName]) -> Mapping[ServerName, _Server]:
    """Return those of the `names` that have a ``server`` line."""
    lines = (parsed.backends[n.backend].lines.get(n) for n in names if n.backend in parsed.backends)
    return {line.address.name: _Server(line.address, line.options) for line in lines if line is not None}


def _is_server(section: Section, words: tuple[str, ...]) -> bool:
    return section.keyword in BACKEND_SECTIONS and words[0] == "server" and len(words) > 2


def explain_reloads(content: bytes, version: Version) -> Iterator[str]:
    """Yield advice for each backend in which adding a server needs a reload.

    The backend's last server is taken as representative of the servers that will join.
    """
    parsed = outline(content)
    last = {name.backend: server for name, server in _servers(parsed, parsed.addresses).items()}
    for backend, proxy in _proxies(content, last).items():
        rejected = _first_rejected(_new_server(last[backend], proxy).options, version)
        remedy = f"without '{rejected}'"
        if not _is_dynamic(proxy):
            rejected, remedy = (
                "balance",
                "with 'balance roundrobin', or 'hash-type consistent' where it hashes",
            )
        elif rejected == "cookie":
            remedy = (
                "with HAProxy 3.0, or if that line ends in 'dynamic' and 'dynamic-cookie-key SECRET' follows"
            )
        if rejected:
            line = proxy.find(rejected)
            cause = rejected if line is None else " ".join(line.words)
            yield (
                f"backend {backend}: each server that joins costs a reload, due to '{cause}': "
                f"no reload is needed {remedy}"
            )


def _is_dynamic(proxy: Proxy) -> bool:
    """Return whether HAProxy can add servers and change weights in this backend at runtime."""
    balance, hashing = proxy.find("balance"), proxy.find("hash-type")
    if balance is None or DYNAMIC.fullmatch(" ".join(balance.words[1:])):
        return True
    return balance.words[1:2] != ("static-rr",) and hashing is not None and "consistent" in hashing.words


def _makes_cookies(proxy: Proxy) -> bool:
    return (line := proxy.find("cookie")) is not None and "dynamic" in line.words


def _first_rejected(options: Iterable[str], version: Version) -> str:
    """Return the first of `options` that `version` is known to reject, or "" if there is none."""
    known = REFUSED if version >= COOKIES_SINCE else REFUSED | {"cookie"}
    return next((word for word in options if word in known), "")


def _proxies(content: bytes, backends: Iterable[str]) -> Mapping[str, Proxy]:
    """Return the parsed sections of `backends`, except those whose settings cannot be determined."""
    file = UserConfig(outline(content).abridged)
    found = {}
    for name in backends:
        with suppress(ConfigError):  # the backend is inside an `.if` block
            found[name] = file.proxy(name)
    return found


def _default_options(proxy: Proxy | None) -> list[str]:
    lines = () if proxy is None else proxy.effective_lines
    return [word for line in lines if line.words[0] == "default-server" for word in line.words[1:]]


def _weight_in(proxy: Proxy, server: _Server) -> int:
    """Return the weight from the server's line, or else from ``default-server``, or else HAProxy's 1."""
    weight = _Server(server.address, (*_default_options(proxy), *server.words)).weight
    return 1 if weight is None else weight


def _new_server(server: _Server, proxy: Proxy | None) -> NewServer:
    words = iter((*_default_options(proxy), *server.words))
    options: list[str] = []
    for word in words:
        if word in (*OMITTED, *DNS_OPTIONS):
            next(words, "")
        elif word in CANCELS:
            options = [option for option in options if option != CANCELS[word]]
        elif word == "cookie":
            options += [word, next(words, "")]
        else:
            options.append(word)
    return NewServer(server.address, tuple(options))
