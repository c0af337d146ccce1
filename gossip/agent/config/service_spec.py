"""Parse services as users write them in flags, variables, settings files and container labels.

A service has a name, which is the name of a backend, and one or more endpoints. An endpoint is a port of the
agent's host, or ``IP:PORT``. These texts all mean the same::

    web=8001,web=8003      web=8001 8003      web:8001, web:8003/tcp      {"web": [8001, 8003]}

An endpoint can be followed by its weight or its share of the requests, as in ``web=8001@5%``.

Every function raises ValueError with one line that shows a form that works. The module does no I/O.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

from gossip.drain.weights import SEPARATOR, WHOLE_SERVICE, Weight, encode_weights, instance_of, parse_weight
from gossip.settings.lenient import QUOTES, WHITESPACE, bare, check_quotes, quoted
from gossip.system.addresses import is_ip_address
from gossip.text.host_port import MAX_PORT, host_port, parse_port, split_host_port

SERVICE_NAME = re.compile(r"[A-Za-z0-9_.:-]+")
"""The characters that HAProxy permits in the name of a backend."""

_LOCAL_HOSTS = ("localhost", "*", "0.0.0.0", "::")  # noqa: S104 - compared, not listened on
"""Hosts that mean "this host". Announced literally, they would be useless to a load balancer."""
_ENDPOINT_START = re.compile(r"[:\[*]|[0-9.]+([:/@]|$)|[0-9]+-[0-9]+$|localhost:|[a-z]+://", re.IGNORECASE)
_SCHEME = re.compile(r"(?:http|tcp)://(.*?)/?", re.IGNORECASE)
_QUOTED_KEY_END = re.compile(rf"(?<=[\w.-])[{QUOTES}]:")
_PUNCTUATION = re.compile(rf"(\[[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*\](?=:))|[{QUOTES}{{}}\[\]]")
"""Quotes, braces and brackets. The first group keeps the brackets of an IPv6 address."""
_ASSIGNMENT = re.compile(r" ?= ?| ?: ")


def parse_services(value: object) -> dict[str, str]:
    """Return the endpoints of each service by service name, such as ``{"web": "8001 8003@5%"}``.

    `value` is a string, a list of strings, or a table of endpoints by name. A repeated name adds endpoints.
    If an endpoint is repeated, its last weight counts.
    """
    services: dict[str, dict[str, str]] = {}
    for name, entry in _entries(value):
        token, has_weight, weight = entry.partition(SEPARATOR)
        if not token:
            raise ValueError(f"service {quoted(name)} has no port: write NAME=PORT, such as web=8001")
        endpoint, entries = _parse_endpoint(name, token), services.setdefault(name, {})
        entries.setdefault(endpoint, endpoint)
        if has_weight:
            entries[endpoint] = f"{endpoint}{SEPARATOR}{_checked_weight(name, weight)}"
    return {name: " ".join(entries.values()) for name, entries in services.items()}


def split_weights(endpoints: str) -> tuple[str, str]:
    """Split a value from `parse_services` into the values of the service tag and of the weight tag.

    The second value is "" if no endpoint has a weight.
    """
    entries = [entry.partition(SEPARATOR) for entry in endpoints.split(" ")]
    weights = {
        instance_of(endpoint) if len(entries) > 1 else WHOLE_SERVICE: parse_weight(weight)
        for endpoint, _, weight in entries
        if weight
    }
    return " ".join(endpoint for endpoint, _, _ in entries), encode_weights(weights)


def parse_label(text: str) -> list[tuple[str, int | None]]:
    """Return the name and the container port of each service in a container label, without duplicates.

    The port is None if the label leaves it out. A name is repeated if the label gives it several ports.
    """
    if SEPARATOR in text:
        raise ValueError("this label cannot set a weight: write NAME or NAME:PORT, and use gossip.weight")
    services: list[tuple[str, int | None]] = []
    for name, token in _text_entries(text):
        port = parse_port(_parse_endpoint(name, token).removeprefix(":")) if token else None
        if token and port is None:
            raise ValueError(
                f"service {quoted(name)}: a label cannot set the address {quoted(token)}: "
                "write NAME or NAME:PORT, with the port inside the container"
            )
        services.append((name, port))
    if not services:
        raise ValueError("the label is empty: write NAME or NAME:PORT")
    return list(dict.fromkeys(services))


def _entries(value: object) -> Iterator[tuple[str, str]]:
    """Yield a service name and an unparsed endpoint for each server; the endpoint is "" if it is missing."""
    if isinstance(value, Mapping):
        for key, endpoints in value.items():
            name = _checked_name(bare(str(key)))
            yield from ((name, token) for token in _table_tokens(name, endpoints) or [""])
        return
    for text in value if isinstance(value, list | tuple) else [value]:
        if not isinstance(text, str):
            raise ValueError(f'expected "NAME=PORT", such as "web=8001", got {quoted(text)}')  # noqa: TRY004
        yield from _text_entries(text)


def _table_tokens(name: str, endpoints: object) -> list[str]:
    """Return the unparsed endpoints in the value that a table has for the service `name`."""
    items = endpoints if isinstance(endpoints, list | tuple) else [endpoints]
    if any(type(item) not in (str, int) for item in items):
        raise ValueError(
            f"service {quoted(name)}: expected a port or a list of ports, got {quoted(endpoints)}: "
            'write web = 8001 or web = [8001, 8003], and put a name with a dot in quotes ("web.v2" = 8001)'
        )
    return [token for item in items for group in _token_groups(str(item)) for token in group]


def _text_entries(text: str) -> Iterator[tuple[str, str]]:
    """Yield the entries of `_entries` for one text. An endpoint without a name belongs to the last name."""
    services: list[tuple[str, list[str]]] = []
    for group in _token_groups(text):
        after_equals = False  # in "web=8001 db:8002", db is a host and not a second service
        for token in group:
            name, separator, endpoint = token.partition("=")
            if not separator and (after_equals or _ENDPOINT_START.match(token)):
                if not services:
                    raise ValueError(
                        f"{quoted(token)} has no service name: write NAME=PORT, such as web=8001"
                    )
                services[-1][1].append(token)
                continue
            after_equals = bool(separator)
            if not separator:
                name, _, endpoint = token.partition(":")
            services.append((_checked_name(name), [endpoint] if endpoint else []))
    for name, tokens in services:
        yield from ((name, token) for token in tokens or [""])


def _token_groups(text: str) -> Iterable[list[str]]:
    """Split `text` at commas, semicolons and line ends into groups, and each group at spaces into tokens."""
    check_quotes(bare(text))
    text = _PUNCTUATION.sub(lambda match: match[1] or " ", _QUOTED_KEY_END.sub("=", text))
    for group in re.split(r"[,;\r\n]", text):
        spaced = re.sub(f"[{WHITESPACE}]+", " ", group)
        # A lone dash is the bullet of a YAML list.
        yield [token for token in _ASSIGNMENT.sub("=", spaced).split(" ") if token not in ("", "-")]


def _checked_name(name: str) -> str:
    if not SERVICE_NAME.fullmatch(name):
        raise ValueError(
            f"{quoted(name)} is not a service name: use letters, digits, '_', '.' and '-', "
            "and write NAME=PORT, such as web=8001"
        )
    return name


def _checked_weight(name: str, text: str) -> Weight:
    try:
        return parse_weight(text)
    except ValueError as error:
        raise ValueError(f"service {quoted(name)}: {quoted(text)} is not a weight: {error}") from None


def _parse_endpoint(name: str, token: str) -> str:
    """Return an endpoint as it is written in a tag: ``PORT``, ``:PORT`` or ``IP:PORT``."""
    try:
        return _canonical_endpoint(token)
    except ValueError as error:
        raise ValueError(f"service {quoted(name)}: {error}") from None


def _canonical_endpoint(token: str) -> str:
    url = _SCHEME.fullmatch(token)
    address, slash, protocol = (url[1] if url else token).partition("/")
    if slash and protocol.lower() != "tcp":
        raise ValueError(f"{quoted(token)} is not a plain TCP port: write PORT or IP:PORT, such as 8001")
    host, port_text = (split_host_port(address) or ("", None)) if ":" in address else (None, address)
    port = parse_port(port_text or "")
    if not port:
        raise ValueError(f"{quoted(token)} has no port in 1..{MAX_PORT}: write PORT or IP:PORT, such as 8001")
    if host is None or host.lower() in _LOCAL_HOSTS:
        return str(port)
    # The colon of ":PORT" stays: it makes the port a part of the server's name.
    return host_port(host and _checked_ip(host, port), port)


def _checked_ip(host: str, port: int) -> str:
    if parse_port(host):
        raise ValueError(
            f"{host}:{port} is a port mapping: write only the port on which this host accepts connections, "
            f"{host} or {port}"
        )
    if not is_ip_address(host):
        raise ValueError(
            f"{quoted(host)} is not an IP address, and load balancers do not resolve names: "
            f"write {port} for a port of this host, or IP:{port}; separate services with commas"
        )
    return host
