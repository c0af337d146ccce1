"""A proxy section of haproxy.cfg, such as a ``backend``, with its effective settings. No I/O.

A section's effective settings are its own lines plus the lines of its ``defaults`` section (section 4 of
HAProxy's configuration manual). That is the ``defaults`` section named by ``from``, or else the nearest
preceding one. A setting in any branch of an ``.if`` block is treated as being in effect.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from msgspec import Struct

from lb.haproxy.config.parser import Line, Section, server_options, unquoted

DEFAULT_CHECK_INTERVAL = 2.0
"""HAProxy's default for ``inter``, in seconds."""
HAPROXY_DEFAULT_WEIGHT = 1
_DURATION = re.compile(r"([0-9]{1,10})(us|ms|s|m|h|d)?")
_SECONDS = {"us": 1e-6, "ms": 1e-3, None: 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_SERVER_KEYWORDS = ("server", "server-template")
_DYNAMIC = re.compile(r"(roundrobin|leastconn|first|random)\b.*")
"""The ``balance`` algorithms that allow runtime changes. Other algorithms need consistent hashing."""


class CheckRequest(Struct, frozen=True):
    """The HTTP request of a health check. The defaults are HAProxy's. `headers` may include ``Host``."""

    method: str = "OPTIONS"
    path: str = "/"
    headers: tuple[tuple[str, str], ...] = ()

    @property
    def host(self) -> str | None:
        """The value of the ``Host`` header, or None if the request has none."""
        return next((value for name, value in self.headers if name.lower() == "host"), None)


class Proxy(Struct, frozen=True):
    """A section with its effective settings.

    Attributes:
        effective_lines: the lines of its ``defaults``, followed by its own lines other than ``server`` lines.
        has_defaults: whether a ``defaults`` section applies to it.
        check_interval: the longest time between two health checks of one of its servers, in seconds.
        aborts_requests: whether a server has ``on-marked-down shutdown-sessions``, which MAINT triggers too.
    """

    section: Section
    effective_lines: tuple[Line, ...]
    has_defaults: bool
    check_interval: float
    aborts_requests: bool

    @property
    def is_http(self) -> bool:
        """Whether the proxy is in HTTP mode. HAProxy's default mode is TCP."""
        line = self.find("mode")
        return line is not None and line.words[1:2] == ("http",)

    def find(self, *words: str) -> Line | None:
        """Return the last effective line that starts with `words`, or with ``no`` followed by `words`."""
        for line in reversed(self.effective_lines):
            if words[0] not in line.words:  # true for most lines, and faster than the test below
                continue
            start = 1 if line.words[0] == "no" else 0
            if line.words[start : start + len(words)] == words:
                return line
        return None

    def has_option(self, name: str) -> bool:
        """Return whether ``option NAME`` is in effect."""
        line = self.find("option", name)
        return line is not None and line.words[0] != "no"

    @property
    def pins_requests(self) -> bool:
        """Whether requests stay with their server even if that server is DOWN."""
        return self.has_option("persist") or self.find("force-persist") is not None

    @property
    def connect_timeout(self) -> float | None:
        """The seconds for which one attempt to connect may last, or None if the proxy does not say."""
        line = self.find("timeout", "connect")
        return None if line is None else seconds_of(unquoted(line.words[-1]))

    @property
    def is_dynamic(self) -> bool:
        """Whether HAProxy can add servers and change weights in this backend at runtime."""
        balance, hashing = self.find("balance"), self.find("hash-type")
        if balance is None or _DYNAMIC.fullmatch(" ".join(balance.words[1:])):
            return True
        return balance.words[1:2] != ("static-rr",) and hashing is not None and "consistent" in hashing.words

    @property
    def is_in_maintenance(self) -> bool:
        """Whether HAProxy answers every request with status 503 by itself."""
        for line in self.effective_lines:
            is_unconditional = "if" not in line.words and "unless" not in line.words
            if line.words[:4] == ("http-request", "return", "status", "503") and is_unconditional:
                return True
        return False

    @property
    def default_options(self) -> tuple[str, ...]:
        """The words of all ``default-server`` lines, without that keyword."""
        lines = (line for line in self.effective_lines if line.words[0] == "default-server")
        return tuple(word for line in lines for word in line.words[1:])

    def server_keywords(self) -> frozenset[str]:
        """Return the names of all options that ``default-server`` sets."""
        return frozenset(server_options(self.default_options))

    def weight_of(self, options: Sequence[str]) -> int:
        """Return the weight that HAProxy gives to a server whose line has these `options`."""
        weight = written_weight((*self.default_options, *options))
        return HAPROXY_DEFAULT_WEIGHT if weight is None else weight

    @property
    def check_request(self) -> CheckRequest | None:
        """The first request of the HTTP health check, or None if the proxy has no HTTP check."""
        option = self.find("option", "httpchk")
        if option is None or option.words[0] == "no":
            return None
        request = _httpchk_request([unquoted(word) for word in option.words[2:]])
        # A section's own http-check rules replace those of its defaults.
        own_rules = [line for line in self.section.lines if line.words[0] == "http-check"]
        for line in own_rules or self.effective_lines:
            if line.words[:2] == ("http-check", "send"):
                return _with_send_rule(request, map(unquoted, line.words[2:]))
        return request


def proxies_of(sections: Iterable[Section]) -> Iterator[Proxy]:
    """Yield the ``defaults``, ``frontend``, ``backend`` and ``listen`` sections. Pass them in load order."""
    named: dict[str, tuple[Line, ...]] = {}
    latest: tuple[Line, ...] | None = None
    for section in sections:
        parent = _parent_name(section)
        if section.keyword == "defaults":
            proxy = _proxy(section, None if parent is None else named.get(parent))
            latest = named[section.name] = proxy.effective_lines
            yield proxy
        elif section.keyword in ("frontend", "backend", "listen"):
            yield _proxy(section, latest if parent is None else named.get(parent))


def written_weight(options: Sequence[str]) -> int | None:
    """Return the weight among a server's `options`, or None if it is missing or not a number."""
    text = server_options(options).get("weight", "")
    return int(text) if text.isdecimal() and len(text) <= 3 else None


def seconds_of(duration: str) -> float | None:
    """Return a duration in HAProxy's notation in seconds, or None if it is not a duration."""
    found = _DURATION.fullmatch(duration)
    return None if found is None else int(found[1]) * _SECONDS[found[2]]


def _parent_name(section: Section) -> str | None:
    """Return the name after ``from`` in the section's header. A section may itself be called "from"."""
    rest = section.header.words[2 if section.name else 1 :]
    return unquoted("".join(rest[1:2])) if rest[:1] == ("from",) else None


def _proxy(section: Section, defaults: tuple[Line, ...] | None) -> Proxy:
    lines = (*(defaults or ()), *section.lines)
    default_interval, intervals, aborts_requests = DEFAULT_CHECK_INTERVAL, [], False
    for line in lines:
        if line.words[0] == "default-server":
            default_interval = _interval(line, default_interval)
        elif line.words[0] in _SERVER_KEYWORDS:
            intervals.append(_interval(line, default_interval))
        else:
            continue
        aborts_requests |= ("on-marked-down", "shutdown-sessions") in pairwise(line.words)
    return Proxy(
        section,
        tuple(line for line in lines if line.words[0] != "server"),
        has_defaults=defaults is not None,
        check_interval=max(intervals, default=default_interval),
        aborts_requests=aborts_requests,
    )


def _interval(line: Line, inherited: float) -> float:
    if "inter" not in line.words:
        return inherited
    durations = (seconds_of(value) for word, value in pairwise(line.words) if word == "inter")
    return max((seconds for seconds in durations if seconds is not None), default=inherited)


def _httpchk_request(arguments: Sequence[str]) -> CheckRequest:
    """Return the request of ``option httpchk [[METHOD] PATH [VERSION [HOST]]]``."""
    match arguments:
        case [path]:
            return CheckRequest(path=path)
        case [method, path, _, host]:
            return CheckRequest(method, path, (("Host", host),))
        case [method, path, *_]:
            return CheckRequest(method, path)
        case _:
            return CheckRequest()


def _with_send_rule(request: CheckRequest, arguments: Iterator[str]) -> CheckRequest:
    """Return `request` as changed by the `arguments` of an ``http-check send`` rule."""
    method, path, headers = request.method, request.path, []
    for keyword in arguments:
        value = next(arguments, "")
        if keyword == "meth":
            method = value
        elif keyword in ("uri", "uri-lf"):
            path = value
        elif keyword == "hdr":
            headers.append((value, next(arguments, "")))
    return CheckRequest(method, path, tuple(headers) or request.headers)
