"""Decides whether commands can bring a worker from one file to another, or only a reload can. Pure.

Commands can add, remove, move and weight servers. Any other difference needs a reload, which may have to
wait; `with_servers_of` is as far as commands can go until then.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain, pairwise

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.api.server_commands import PLAIN, NewServer, ServerChange, Version
from lb.haproxy.config.managed_block import has_marks, marked_lines
from lb.haproxy.config.parser import (
    DIGEST_LINES,
    WITH_SERVERS,
    Line,
    Section,
    ServerAddress,
    ServerName,
    configured_servers,
    renew_digest,
    sections,
    unquoted,
)
from lb.haproxy.config.user_config import DEPTH, Proxy, UserConfig
from lb.policy.validation import is_server_name, parse_weight

WITHOUT = ("tcp-ut",)
"""Options that no version accepts in ``add server``, and that a server does without until the next reload."""
REFUSED = frozenset(("disabled", "log-proto", "max-reuse", "namespace", "non-stick", "redir", "socks4"))
"""Options that matter, and that ``add server`` rejects or, as with ``disabled``, would not keep."""
TAKES_BACK = {"no-check": "check", "no-check-ssl": "check-ssl", "stick": "non-stick", "enabled": "disabled"}
"""Options that `add server` refuses, and that only undo another one."""
COOKIES_SINCE: Version = (3, 0)
"""The first version that was seen to accept ``cookie`` in ``add server``."""
COOKIE = re.compile(r"\s+cookie\s+\S+")
DYNAMIC = re.compile(r"(roundrobin|leastconn|first|random)\b.*")
"""What follows ``balance`` where commands can change servers and weights; others need consistent hashing."""
FOR_NAMES = ("init-addr", "resolvers", "resolve-prefer", "resolve-net", "resolve-opts")
"""Options that `add server` refuses, and that do nothing for a server with an IP address."""


class _Server(Struct, frozen=True):
    """A ``server`` line: `words` are its options."""

    place: ServerAddress
    words: tuple[str, ...]

    @property
    def weight(self) -> int | None:
        """Its weight, None if the line has none."""
        given = [value for word, value in pairwise(self.words) if word == "weight"]
        return parse_weight(given[-1]) if given else None

    def can_become(self, other: "_Server") -> bool:
        """Return whether only place and weight differ."""
        if self.weight is None or other.weight is None:
            return self.words == other.words
        return self._rest() == other._rest()

    def _rest(self) -> tuple[str, ...]:
        at = self.words.index("weight")
        return (*self.words[:at], *self.words[at + 2 :])


def find_change(
    running: bytes,
    wanted: bytes,
    present: Mapping[ServerName, ServerAddress] | None = None,
    version: Version = COOKIES_SINCE,
    *,
    is_certain: bool = True,
) -> ServerChange | None:
    """Return what commands have to do to a worker that runs `running`; None if it has to be reloaded.

    `present` are the servers that it really has, if somebody may have changed them by commands. If it is not
    `is_certain` that it runs `running`, the wanted ones among them count as known. What HAProxy of this
    `version` is known to refuse is not tried.
    """
    if list(_frame(running)) != list(_frame(wanted)):
        return None
    old, new = _servers(running), _servers(wanted)
    old = _really(old if is_certain else {**new, **old}, present)
    changed = [(old[name], new[name]) for name in sorted(new.keys() & old.keys()) if old[name] != new[name]]
    added = [new[name] for name in sorted(new.keys() - old.keys())]
    removed = [old[name] for name in sorted(old.keys() - new.keys())]
    weighted = tuple(
        (after.place.name, after.weight)
        for before, after in changed
        if after.weight is not None and after.weight != before.weight
    )
    backends = {server.place.name.backend for server in added}
    proxies = _proxies(wanted, backends | {name.backend for name, _ in weighted})
    created = tuple(_created(server, proxies.get(server.place.name.backend)) for server in added)
    placed = [server.place for server in (*added, *chain.from_iterable(changed))]
    names = [server.place.name.server for server in (*added, *removed, *chain.from_iterable(changed))]
    is_possible = (
        backends <= proxies.keys()
        and all(_is_dynamic(proxy) for proxy in proxies.values())
        and not any(_refused(server.options, version) for server in created)
        and all(place.host for place in placed)  # HAProxy looks names up only at its start
        and all(map(is_server_name, names))
        and all(PLAIN.fullmatch(word) for server in created for word in server.options)
        and all(before.can_become(after) for before, after in changed)
    )
    if not is_possible:
        return None
    return ServerChange(
        added=created,
        removed=tuple(server.place.name for server in removed),
        moved=tuple(after.place for before, after in changed if before.place != after.place),
        weighted=weighted,
        with_cookies=frozenset(name for name in backends if _makes_cookies(proxies[name])),
    )


def _really(
    servers: Mapping[ServerName, _Server], present: Mapping[ServerName, ServerAddress] | None
) -> Mapping[ServerName, _Server]:
    """Return those of `servers` that a worker has, at their places there."""
    if present is None:
        return servers
    # HAProxy itself finds the address of a server that has none in the file.
    found = {name: server for name, server in servers.items() if name in present}
    return {name: _Server(present[name], s.words) if s.place.host else s for name, s in found.items()}


def with_servers_of(wanted: bytes, running: bytes, version: Version = COOKIES_SINCE) -> bytes:
    """Return the file `running` with the servers that `wanted` has in the same backends.

    A server that only a reload can change stays as it is. In a person's file, his own servers do, too. A new
    one serves without its cookie where HAProxy of this `version` takes none by commands.

    Raises:
        ConfigError: the marks of one of the files are damaged.
    """
    old, new = _servers(running), _servers(wanted)
    theirs = _member_lines(wanted)
    backends = {section.name for section in sections(wanted) if section.keyword in WITH_SERVERS}
    texts = dict(enumerate(running.decode("utf-8", "surrogateescape").split("\n"), 1))
    for section in sections(running):
        if section.keyword in WITH_SERVERS and section.name in backends:
            added = [theirs[n].text for n in theirs if n.backend == section.name and n not in old]
            if version < COOKIES_SINCE:
                added = [COOKIE.sub("", text) for text in added]
            place = _end_of(section, running)
            texts[place] = "\n".join((texts[place], *added))
    for name, line in _member_lines(running).items():
        if name in new and name in theirs and old[name].can_become(new[name]):
            texts[line.number] = texts[line.number].replace(line.text, theirs[name].text, 1)
        elif name not in new and name.backend in backends:
            rest = texts.pop(line.number).removeprefix(line.text).removeprefix("\n")
            texts |= {line.number: rest} if rest else {}
    return renew_digest(
        "\n".join(text for _, text in sorted(texts.items())).encode("utf-8", "surrogateescape")
    )


def _member_lines(content: bytes) -> Mapping[ServerName, Line]:
    """Return the ``server`` lines that are not a person's own."""
    marked = marked_lines(content) if has_marks(content) else None
    return {
        ServerName(section.name, unquoted(line.words[1])): line
        for section in sections(content)
        for line in section.lines
        if _is_server(section, line.words) and (marked is None or line.number in marked)
    }


def _end_of(section: Section, content: bytes) -> int:
    """Return the number of the line below which servers may stand: the last one, or the last marked one."""
    numbers = [section.header.number, *(line.number for line in section.lines)]
    marked = marked_lines(content) if has_marks(content) else frozenset()
    return max([number for number in numbers if number in marked] or numbers)


def _frame(content: bytes) -> Iterator[tuple[str, ...]]:
    """Yield everything but our digest, comments and servers; an ``.if`` decides about servers inside it."""
    for section in sections(content):
        yield section.header.words
        depth = 0
        for line in section.lines:
            depth += DEPTH.get(line.words[0], 0)
            is_digest = line.words[:2] in DIGEST_LINES
            if not is_digest and (depth or not _is_server(section, line.words)):
                yield line.words


def _servers(content: bytes) -> Mapping[ServerName, _Server]:
    places = {place.name: place for place in configured_servers(content)}
    found = {}
    for section in sections(content):
        for line in section.lines:
            if _is_server(section, line.words):
                name = ServerName(section.name, unquoted(line.words[1]))
                found[name] = _Server(places[name], line.words[3:])
    return found


def _is_server(section: Section, words: tuple[str, ...]) -> bool:
    return section.keyword in WITH_SERVERS and words[0] == "server" and len(words) > 2


def explain_reloads(content: bytes, version: Version) -> Iterator[str]:
    """Yield for each backend whose servers cannot be added by commands what would change that, for a person.

    The last server of a backend stands for those that join.
    """
    last = {name.backend: server for name, server in _servers(content).items()}
    for backend, proxy in _proxies(content, last).items():
        refused = _refused(_created(last[backend], proxy).options, version)
        way = f"without '{refused}'"
        if not _is_dynamic(proxy):
            refused, way = "balance", "with 'balance roundrobin', or 'hash-type consistent' where it hashes"
        elif refused == "cookie":
            way = (
                "with HAProxy 3.0, or if that line ends in 'dynamic' and 'dynamic-cookie-key SECRET' follows"
            )
        if refused:
            line = proxy.find(refused)
            cause = refused if line is None else " ".join(line.words)
            yield f"backend {backend}: each server that joins costs a reload, due to '{cause}': none {way}"


def _is_dynamic(proxy: Proxy) -> bool:
    """Return whether HAProxy adds and weights servers in this backend while it runs."""
    balance, hashing = proxy.find("balance"), proxy.find("hash-type")
    if balance is None or DYNAMIC.fullmatch(" ".join(balance.words[1:])):
        return True
    return balance.words[1:2] != ("static-rr",) and hashing is not None and "consistent" in hashing.words


def _makes_cookies(proxy: Proxy) -> bool:
    return (line := proxy.find("cookie")) is not None and "dynamic" in line.words


def _refused(options: Iterable[str], version: Version) -> str:
    """Return the first of `options` that this version is known to refuse, "" if there is none."""
    known = REFUSED if version >= COOKIES_SINCE else REFUSED | {"cookie"}
    return next((word for word in options if word in known), "")


def _proxies(content: bytes, backends: Iterable[str]) -> Mapping[str, Proxy]:
    """Return those of `backends` of which it is certain what the file says."""
    file = UserConfig(content)
    found = {}
    for name in backends:
        with suppress(ConfigError):  # an `.if` decides whether there is such a backend
            found[name] = file.proxy(name)
    return found


def _created(server: _Server, proxy: Proxy | None) -> NewServer:
    said = () if proxy is None else proxy.said
    defaults = [word for line in said if line.words[0] == "default-server" for word in line.words[1:]]
    words = iter((*defaults, *server.words))
    options: list[str] = []
    for word in words:
        if word in (*WITHOUT, *FOR_NAMES):
            next(words, "")
        elif word in TAKES_BACK:
            options = [option for option in options if option != TAKES_BACK[word]]
        elif word == "cookie":
            options += [word, next(words, "")]
        else:
            options.append(word)
    return NewServer(server.place, tuple(options))
