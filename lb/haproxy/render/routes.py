"""Parse the route table, and translate it into HAProxy rules. The module does no I/O.

A route sends requests for a host, or for a path on that host, to a backend or a URL. Only the operator
writes routes; members cannot. The most specific host wins (exact name, then the longest wildcard,
then ``*``), and within a host the longest path.

HAProxy compares a normalized copy of the request path with the routes, and forwards the original path.
`_NORMALIZED_PATH` makes that copy, and `_normalize_path` applies the same rules to the path of a route.

A request costs the same however many routes there are, because HAProxy looks it up in a map. A map needs a
file, and that file is haproxy.cfg itself, so that routes and backends are always replaced together::

    .if 0
    route:shop.example.com:/api/ api
    route:*.example.com: web
    .endif

The configuration parser skips this block (`route_table`). The map parser reads every line of the file as a
key and a value, but only these keys can match a request. `route_lookup` searches for the longest key that is
a prefix of ``route:HOST:PATH``: first with the request's host, then with each wildcard that could match it.

The Runtime API's ``show map`` prints the whole file, including its passwords. If a socket with restricted
rights could send that command (`has_restricted_socket`), `linear_lookup` replaces the map. Sockets in
HAProxy's other configuration files are not found.
"""

import posixpath
import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import product, starmap
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes, urlsplit

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.lenient import bare, key_value_pairs, quoted
from lb.policy.validation import parse_port

ALL = "*"
MAX_ROUTES = 1000
"""With `linear_lookup`, HAProxy tries the routes one after the other."""
MAX_PATH = 1024
"""Characters of a route's path, after percent-encoding."""
MAX_PARENT_SEGMENTS = 8
"""``..`` segments that are resolved in a request path. HAProxy has no loop, so each takes one converter."""
MAX_REDIRECTS = 10
"""Routes that redirect one request in a row. More count as a loop."""
CHALLENGES = "/.well-known/acme-challenge/"
NO_ROUTE = "no:route"
"""The backend for requests that match no route. The colon keeps it apart from backends that users name."""

_MAX_HOST = 253
_LABEL = r"(?!-)[a-z0-9_-]{1,63}(?<!-)"
_HOST = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_SCHEME = re.compile(r"\Ahttps?://(?=[^/])", re.IGNORECASE)
_URL = re.compile(r"(https?://)([^/:*]+)(?::([0-9]+))?(/[^*]*)?", re.IGNORECASE)
_DEFAULT_PORTS = ("80", "443")
_PATH = re.compile(r"([A-Za-z0-9_.~:@+/-]|%[0-9A-Fa-f]{2}|[^\x00-\x7f])*")
_PATH_WILDCARD = re.compile(r"/\*\*?\Z")
_KEPT_ESCAPE = re.compile(r"(%00|%25|%2F)", re.IGNORECASE)
"""Escapes that are not decoded: they would end the text, start another escape, or split a segment."""
_RESTRICTED_SOCKET = re.compile(r"^[^#\n]*\bstats\s+socket\s(?![^#\n]*\blevel\s+admin\b)", re.MULTILINE)
_FORMS = "write it like shop.example.com, *.example.com, shop.example.com/api, /api or *"

REQUEST_HOST = "req.hdr(host),field(1,:),lower,rtrim(.)"
"""HAProxy's sample expression for the request's host. Early releases of 2.6 lack ``host_only``."""
_NORMALIZED_PATH = "'{}'".format(
    ",".join(
        (
            "path",
            "concat(/)",  # with a slash at both ends, /api matches /api and /api/x, but not /apis
            'regsub(";[^/]*","",g)',  # path parameters, such as ;jsessionid=1
            "regsub(%2e,.,gi)",
            "regsub(%2f,%2F,gi)",
            'regsub("/([.]?/)+",/,g)',
            *['regsub("(/[^/]+)?/[.][.]/",/)'] * MAX_PARENT_SEGMENTS,
            # The length limit keeps the next step within HAProxy's buffer. A ".." that is left over replaces
            # the whole path, so that it matches no route. So does a "//" or "/./": PCRE fails on long runs.
            'regsub("^.*/[.]?[.]?/.*",..)',
            f"bytes(0,{4 * MAX_PATH})",
            # url_dec fails at a stray percent sign, so escape them all and restore those to be decoded.
            "regsub(%,%25,g)",
            r'regsub("%25(0[1-9a-f]|2[0-46-9a-e]|[13-9a-f][0-9a-f])","%\\1",gi)',
            "url_dec",
        )
    )
)
"""HAProxy's sample expression for the normalized request path. It needs no PCRE."""
VARIABLE_PREFIX = "txn.route_"
"""The start of the name of every HAProxy variable that routes use."""
PATH_VARIABLE = f"{VARIABLE_PREFIX}path"
"""The HAProxy variable in which `_path_rules` store the normalized request path."""
_PATH_RULES = (
    f"http-request set-var({PATH_VARIABLE}) {_NORMALIZED_PATH}",
    f"http-request deny deny_status 400 if {{ var({PATH_VARIABLE}) -m str .. }}",
)
KEY_PREFIX = "route:"
"""The start of every key in `route_table`. No keyword of HAProxy is a prefix of such a key."""
_HOST_VARIABLE = f"{VARIABLE_PREFIX}host"
_ENCODED_PATH_VARIABLE = f"{VARIABLE_PREFIX}encoded_path"
_BACKEND_VARIABLE = f"{VARIABLE_PREFIX}backend"
_IS_FOUND = f"{{ var({_BACKEND_VARIABLE}) -m found }}"
_ENCODE_PATH_RULE = (
    f"http-request set-var({_ENCODED_PATH_VARIABLE}) "
    f"var({PATH_VARIABLE}),bytes(0,{MAX_PATH + 1}),url_enc,regsub(%2F,/,g)"
)
"""Encodes the path as `_key` does, because a key in a map cannot contain spaces or escapes."""
_USE_BACKEND_RULE = f"use_backend %[var({_BACKEND_VARIABLE})] if {_IS_FOUND}"
_REDIRECT_RULE = (
    f"http-request redirect location %[var({_BACKEND_VARIABLE})]%[pathq] code 308 "
    f"if {{ var({_BACKEND_VARIABLE}) -m sub / }} {{ path_beg / }} !{{ path_beg {CHALLENGES} }}"
)


class Route(Struct, frozen=True):
    """Requests that meet HAProxy's `condition` ("" for all requests) go to `backend`, which may be a URL.

    `condition` needs the lines of `_path_rules`. `key` stands for the same requests in `route_table`.
    """

    backend: str
    condition: str
    key: str = ""


class _Pattern(NamedTuple):
    """The requests that a route matches. `path` is percent-encoded, and "" for every path."""

    host: str
    path: str

    def __str__(self) -> str:
        return self.host + self.path


def parse_route_table(value: object) -> dict[str, str]:
    """Return the backend of each route in `value`, with the routes in their canonical spelling.

    `value` is a table, a list of ``ROUTE=BACKEND`` texts, or one text with commas between them.

    Raises:
        ValueError: a route is invalid, redirects in a loop, or is given twice with different backends.
    """
    routes = _backends_by_pattern(_pairs(value))
    for pattern in routes:
        _check_redirects_end(pattern, routes)
    return {str(pattern): backend for pattern, backend in routes.items()}


def is_url(target: str) -> bool:
    """Return whether the `target` of a route is meant as a URL, and not as a backend."""
    return "/" in target


def parse_routes(table: Mapping[str, str], backends: Container[str]) -> tuple[Route, ...]:
    """Return the routes of `table` in the order in which HAProxy must try them.

    Raises:
        ConfigError: `parse_route_table` rejects the table, or a route leads to none of `backends`.
    """
    try:
        routes = _backends_by_pattern(table.items())
    except ValueError as error:
        raise ConfigError(f"routes: {error}") from None
    for pattern, backend in routes.items():
        if backend not in backends and not is_url(backend):
            raise ConfigError(
                f"routes: {quoted(str(pattern))} leads to {quoted(backend)}, which is not in backends: "
                "add it there"
            )
    return tuple(
        Route(routes[pattern], _condition(pattern), _key(pattern))
        for pattern in sorted(routes, key=_precedence)
    )


def _path_rules(routes: Iterable[Route]) -> tuple[str, ...]:
    """Return the frontend lines that the conditions of `routes` need; none if no route has a path."""
    return _PATH_RULES if any(PATH_VARIABLE in route.condition for route in routes) else ()


def route_lookup(routes: Sequence[Route]) -> tuple[str, ...]:
    """Return the frontend lines that choose a backend from `route_table`.

    There is one lookup for all exact hosts, one for all wildcards with the same number of labels, and one
    for ``*``.
    """
    if not routes:
        return ()
    path_rules = _path_rules(routes)
    hosts = [route.key.removeprefix(KEY_PREFIX).partition(":")[0] for route in routes]
    hosts.sort(key=lambda host: (host.startswith(ALL), -host.count(".")))
    return (
        *((*path_rules, _ENCODE_PATH_RULE) if path_rules else ()),
        f"http-request set-var({_HOST_VARIABLE}) {REQUEST_HOST}",
        *(
            f'http-request set-var({_BACKEND_VARIABLE}) "{host_key},concat(:,{_ENCODED_PATH_VARIABLE}),'
            f"map_beg('${{.FILE}}')\" unless {_IS_FOUND}"
            for host_key in dict.fromkeys(map(_host_key_expression, hosts))
        ),
        *((_REDIRECT_RULE,) if has_redirects(routes) else ()),
        _USE_BACKEND_RULE,
    )


def linear_lookup(routes: Sequence[Route]) -> tuple[str, ...]:
    """Return frontend lines that do what `route_lookup` does without a map, by trying one rule per route."""
    rules = list(_path_rules(routes))
    if has_redirects(routes):
        choose = f"http-request set-var({_BACKEND_VARIABLE})"
        rules += (f"{choose} str({each.backend}) if !{_IS_FOUND} {each.condition}" for each in routes)
        return (*rules, _REDIRECT_RULE, _USE_BACKEND_RULE)
    for route in routes:
        rules.append(f"use_backend {route.backend} if {route.condition}".removesuffix(" if "))
    return tuple(rules)


def has_redirects(routes: Iterable[Route]) -> bool:
    """Return whether any of `routes` leads to a URL."""
    return any(is_url(route.backend) for route in routes)


def plain_http_redirects(lookup: Sequence[str]) -> Iterator[str]:
    """Yield the lines of `lookup` that precede the redirect to HTTPS, which would otherwise add a hop."""
    for rule in lookup[:-1] if _REDIRECT_RULE in lookup else ():
        action, _, condition = rule.replace(" unless ", " if !").partition(" if ")
        yield f"{action} if !{{ ssl_fc }} {condition}".rstrip()


def has_restricted_socket(text: str) -> bool:
    """Return whether the configuration or template `text` has a ``stats socket`` below the level admin."""
    return _RESTRICTED_SOCKET.search(text) is not None


def route_table(routes: Sequence[Route]) -> tuple[str, ...]:
    """Return the lines that `route_lookup` searches. They go anywhere in haproxy.cfg, once."""
    return (".if 0", *(f"{route.key} {route.backend}" for route in routes), ".endif") if routes else ()


def backends_of(routes: Mapping[str, str]) -> tuple[str, ...]:
    """Return the backends in `routes`. The backend of ``*`` is first, so members serve in it by default."""
    names = {target for target in routes.values() if not is_url(target)}
    return tuple(sorted(names, key=lambda name: (name != routes.get(ALL), name)))


def routed_hosts(routes: Mapping[str, str], backend: str) -> set[str]:
    """Return the hosts, which may be wildcards, of the routes to `backend`. Without routes, it gets all."""
    patterns = _backends_by_pattern(routes.items())
    return {pattern.host for pattern, target in patterns.items() if target == backend} if routes else {ALL}


def hosts_by_backend(routes: Mapping[str, str]) -> dict[str, str]:
    """Return a host name for each backend that has a route with an exact host.

    A route for a whole host takes priority over a route for a path. Among equals, the first route wins.
    """
    hosts: dict[str, str] = {}
    patterns = _backends_by_pattern(routes.items())
    for pattern in sorted(patterns, key=lambda pattern: bool(pattern.path)):
        if not pattern.host.startswith(ALL) and not is_url(patterns[pattern]):
            hosts.setdefault(patterns[pattern], pattern.host)
    return hosts


def is_below(path: str, prefix: str) -> bool:
    """Return whether `path` is `prefix` or continues it with further segments, in any letter case."""
    return f"{path}/".lower().startswith(f"{prefix.rstrip('/')}/".lower())


def unrouted_paths(routes: Mapping[str, str], backend: str, paths: Iterable[str]) -> Iterator[str]:
    """Yield each of `paths` below which `routes` send no request to `backend`, in any letter case."""
    patterns = _backends_by_pattern(routes.items())
    own = [pattern for pattern, target in patterns.items() if target == backend]

    def leads_to_backend(route: _Pattern, path: str) -> bool:
        if not is_below(path, route.path):
            return is_below(route.path, path)
        return _target_of(route.host, route.path + path[len(route.path) :], patterns) == backend

    for path in map(parse_path, paths):
        if not any(leads_to_backend(route, path) for route in own):
            yield path or "/"


def unrouted_redirect_hosts(routes: Mapping[str, str]) -> Iterator[str]:
    """Yield the HTTPS hosts to which `routes` redirect, if they seem to be this site's but have no route."""
    patterns = _backends_by_pattern(routes.items())
    hosts = {pattern.host for pattern in patterns}
    for pattern, target in patterns.items():
        url = urlsplit(target)
        if url.scheme != "https" or not url.hostname or url.hostname in hosts:
            continue
        is_same_domain = url.hostname.split(".")[-2:] == pattern.host.split(".")[-2:]
        if is_same_domain or _target_of(url.hostname, url.path, patterns):
            yield url.hostname


def _pairs(value: object) -> list[tuple[str, str]]:
    """Return each route in a setting's raw `value` with its backend, including repeated routes."""
    try:
        pairs = key_value_pairs(value)
    except ValueError as error:
        raise ValueError(f"{error}; write each route like shop.example.com=BACKEND") from None
    routes = []
    for route, backend in pairs:
        if route in ("basic_auth", "basic_auth_paths"):  # the other errors would print the password
            raise ValueError(f"{quoted(route)} is not a route: move it to [lb.backend.NAME]")
        if isinstance(backend, dict):  # TOML reads an unquoted key with dots as nested tables
            raise ValueError(f'write hosts in [lb.routes] in quotes: "{quoted(route)[1:-1]}.…"')  # noqa: TRY004
        if not isinstance(backend, str) or not bare(backend):
            raise ValueError(f"{quoted(route)}: write the name of one backend, not {quoted(backend)}")
        routes.append((bare(route), bare(backend)))
    return routes


def _backends_by_pattern(pairs: Iterable[tuple[str, str]]) -> dict[_Pattern, str]:
    routes: dict[_Pattern, str] = {}
    for text, target in pairs:
        try:
            pattern = _parse_pattern(text)
            backend = _parse_url(target, pattern) if is_url(target) else target
        except ValueError as error:
            raise ValueError(f"{quoted(text)}: {error}") from None
        if routes.setdefault(pattern, backend) != backend:
            raise ValueError(
                f"{quoted(str(pattern))} is given twice, for {quoted(routes[pattern])} and for "
                f"{quoted(backend)}: write one backend for each route"
            )
    if len(routes) > MAX_ROUTES:
        raise ValueError(f"{len(routes)} exceed the limit of {MAX_ROUTES}: write fewer, with wildcards")
    return routes


def _parse_url(text: str, route: _Pattern) -> str:
    """Return the URL to which HAProxy appends the path and the query of each request for `route`."""
    found = _URL.fullmatch(text)
    scheme, name, port, path = found.groups("") if found else ("",) * 4
    host = _ascii_host(name)
    if len(host) > _MAX_HOST or not _HOST.fullmatch(host) or not parse_port(port or "80") or "?" in path:
        raise ValueError(f"write the URL {quoted(text)} like https://example.com, without a query")
    if route.path and parse_path(path):
        raise ValueError(f"a redirect keeps the whole path: write the URL {quoted(text)} without a path")
    return f"{scheme.lower()}{host}{port and ':'}{port}{parse_path(path)}"


def _check_redirects_end(start: _Pattern, routes: Mapping[_Pattern, str]) -> None:
    target, path = routes[start], start.path
    for _ in range(MAX_REDIRECTS + 1):
        if not is_url(target):
            return
        url = urlsplit(target)
        host, path = url.hostname or "", url.path + path
        target = _target_of(host, path, routes)
    advice = f"write a route from {host} to a backend, or name only the hosts to redirect"
    raise ValueError(f"{quoted(str(start))} redirects in a loop: {advice}")


def _target_of(host: str, path: str, routes: Mapping[_Pattern, str]) -> str:
    """Return the backend or URL to which `routes` send a request, or "" if no route matches."""
    hosts = (host, *(ALL + host[dot.start() :] for dot in re.finditer(r"\.", host)), ALL)
    paths = [path.rsplit("/", removed)[0] for removed in range(path.count("/") + 1)]
    matching = starmap(_Pattern, product(hosts, paths))  # the most specific comes first
    return next((routes[pattern] for pattern in matching if pattern in routes), "")


def _parse_pattern(text: str) -> _Pattern:
    if not text or text.startswith("//"):
        raise ValueError(_FORMS)
    authority, slash, path = _SCHEME.sub("", text).partition("/")
    return _Pattern(_parse_host(authority or ALL), parse_path(slash + path))


def _parse_host(authority: str) -> str:
    """Return the host in ``HOST[:PORT]`` as browsers send it, with its wildcard if it has one."""
    name, colon, port = authority.partition(":")
    if colon and port not in _DEFAULT_PORTS:
        # Ignoring the port would publish the backend on ports that the operator meant to exclude.
        raise ValueError(f"a route applies to every port: {_FORMS}" if port.isdigit() else _FORMS)
    if name == ALL:
        return ALL
    wildcard = "*." if name.startswith("*.") else ""
    host = _ascii_host(name.removeprefix(wildcard))
    if len(host) > _MAX_HOST or not _HOST.fullmatch(host):
        raise ValueError(_FORMS)
    return wildcard + host


def _ascii_host(host: str) -> str:
    """Return `host` in lowercase ASCII (IDNA), or "" if it has no such form."""
    if not host.isascii():
        import idna  # few route tables need it

        try:
            host = idna.encode(host, uts46=True).decode()
        except UnicodeError:
            return ""
    return host.lower().removesuffix(".")


def parse_path(text: str) -> str:
    """Return a path prefix in its canonical spelling, without a final slash. Raises ValueError."""
    path = _PATH_WILDCARD.sub("", text)
    if not _PATH.fullmatch(path) or not path.isprintable():
        raise ValueError(
            "a path may have letters, digits, _ . ~ : @ + - and %XX: "
            "write it like /api, which also matches everything below /api/"
        )
    path = _normalize_path(path)
    if len(path) > MAX_PATH:
        raise ValueError(f"the path has {len(path)} characters: write at most {MAX_PATH}")
    return path


def _normalize_path(path: str) -> str:
    """Return `path` with uniform percent-encoding, and without empty segments and dot segments."""
    encoded = "".join(
        part.upper() if _KEPT_ESCAPE.fullmatch(part) else quote(unquote_to_bytes(part), safe="/:@+")
        for part in _KEPT_ESCAPE.split(path)
    )
    return posixpath.normpath("/" + encoded.lstrip("/")).removesuffix("/")


def _precedence(pattern: _Pattern) -> tuple[int, str, int, str]:
    """Return a sort key that puts exact hosts before wildcards, and longer matches before shorter ones."""
    host, path = pattern
    host_rank = _MAX_HOST + 3 - len(host) if host.startswith(ALL) else 0
    return host_rank, host, -len(path), path


def _key(pattern: _Pattern) -> str:
    """Return the key of `pattern` in `route_table`. A colon ends the host, which cannot contain one."""
    host, path = pattern
    decoded = unquote_to_bytes(_KEPT_ESCAPE.sub(lambda escape: quote(escape[0]), path))
    return f"{KEY_PREFIX}{host}:{quote(decoded)}{'/' if path else ''}"


def _host_key_expression(host: str) -> str:
    """Return HAProxy's expression for the start of a request's key among routes with hosts like `host`."""
    if host == ALL:
        return f"str({KEY_PREFIX}{ALL})"
    exact = f"str({KEY_PREFIX}),concat(,{_HOST_VARIABLE})"
    if not host.startswith(ALL):
        return exact
    # A star replaces all but the last labels. A host with too few labels stays as it is.
    return rf"{exact},regsub(':.*(([.][^.]*){{{host.count('.')}}})\$',':{ALL}\\1')"


def _condition(pattern: _Pattern) -> str:
    """Return HAProxy's condition for `pattern`."""
    host, path = pattern
    parts = []
    if host != ALL:
        method = "end" if host.startswith(ALL) else "str"
        parts.append(f"{{ {REQUEST_HOST} -m {method} {host.removeprefix(ALL)} }}")
    if path:
        # The request path is decoded, so the pattern has bytes (\xC3) where the route has escapes (%C3).
        decoded = re.sub("%(?!00|25|2F)", r"\\x", path)
        parts.append(f"{{ var({PATH_VARIABLE}) -m beg {decoded}/ }}")
    return " ".join(parts)
