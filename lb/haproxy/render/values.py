"""Validates the operator's values before they are written into haproxy.cfg.

Each check accepts only characters that have no special meaning to HAProxy, so a value cannot add a keyword,
a line or a section. A failed check raises `ConfigError` with the name of the setting and the expected form.
"""

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_address

from gossip.errors import ConfigError
from lb.haproxy.config.parser import SECTIONS, split_words
from lb.haproxy.config.proxy import seconds_of
from lb.policy.validation import is_safe_name, parse_port

BALANCE = ("roundrobin", "leastconn", "first", "random")
"""Algorithms under which HAProxy can add and remove servers at runtime."""
MAX_LINE = 16_000
"""Maximum length of a line that the operator adds. HAProxy itself limits a line only to 64 words."""
MAX_CARRIED_LINES = 500
"""Maximum number of lines that the operator or a take-over adds to one section."""
MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL = "100ms", "1m"
MAX_WAIT = "10m"
"""The longest `wait_for_server`. Clients give up much sooner."""
_NO_WAIT = ("", "0", "0s", "off")
MAX_PATTERNS_PER_LINE = 32
"""HAProxy limits a line to 64 words. Several ``acl`` lines with one name form a single ACL."""
UNPRINTABLE = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
_FORBIDDEN_KEYWORDS = ("daemon", "master-worker")
"""HAProxy must stay in the foreground of the process that started it."""
_DURATION = re.compile(r"[1-9][0-9]{0,8}(us|ms|s|m|h|d)")
_PATH = re.compile(r"/[A-Za-z0-9_./+=,~-]+")
_HEALTH_CHECK = re.compile(r"((GET|HEAD|OPTIONS) )?/[A-Za-z0-9_.:/?&=,~%+-]*")
_BIND = re.compile(r"(?:\*|\[([0-9A-Fa-f:.]+)\]|([0-9.]+))?:([0-9]+)")


def is_duration(text: str) -> bool:
    """Return whether `text` is a duration with its unit in HAProxy's notation."""
    return _DURATION.fullmatch(text) is not None


def check_duration(field: str, value: str) -> None:
    """Check that `value` is a duration in HAProxy's notation."""
    if not is_duration(value):
        raise ConfigError(f"{field} {value!r}: write it like 500ms, 30s or 5m")


def check_interval(field: str, value: str) -> None:
    """Check that `value` is a time between two health checks that is neither a flood nor a long outage."""
    check_duration(field, value)
    seconds, least, most = (seconds_of(text) or 0 for text in (value, MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL))
    if not least <= seconds <= most:
        raise ConfigError(f"{field} {value!r}: use from {MIN_CHECK_INTERVAL} to {MAX_CHECK_INTERVAL}")


def wait_seconds(value: str) -> float:
    """Check a value of `wait_for_server`, and return it in seconds. 0 means that requests do not wait."""
    if value in _NO_WAIT:
        return 0.0
    seconds = seconds_of(value) if is_duration(value) else None
    if seconds is None or seconds > (seconds_of(MAX_WAIT) or 0):
        raise ConfigError(
            f"wait_for_server {value!r:.40}: use a duration such as 30s, up to {MAX_WAIT}, or 'off'"
        )
    return seconds


def check_page_path(field: str, path: str) -> None:
    """Check the path of a page. Any printable character is allowed, because HAProxy never opens the file."""
    if not path.startswith("/") or not path.isprintable():
        raise ConfigError(f"{field} {path!a:.80}: use the absolute path of an HTML file")


def check_name(field: str, value: str) -> None:
    """Check that `value` is a name, such as the name of a user or a cookie."""
    if not is_safe_name(value):
        raise ConfigError(f"{field} {value!r}: use 1-63 letters, digits, '_', '.' or '-'")


def check_optional_name(field: str, value: str) -> None:
    """Check that `value` is empty or a name."""
    if value:
        check_name(field, value)


def check_one_cookie(sticky_cookie: str | None, page_cookie: str | None) -> None:
    """Check that a table does not turn on both kinds of cookie."""
    if sticky_cookie and page_cookie:
        raise ConfigError(
            f"page_cookie {page_cookie!r} cannot be combined with sticky_cookie {sticky_cookie!r}: "
            "keep sticky_cookie if sessions are in a server's memory, and otherwise remove it"
        )


def check_path(field: str, path: str, limit: int) -> None:
    """Check that `path` is absolute, has no special characters and is at most `limit` characters long."""
    if len(path) > limit or not _PATH.fullmatch(path):
        raise ConfigError(
            f"{field} {path!r}: use an absolute path of at most {limit} letters, digits and _ . / + = , ~ -"
        )


def check_balance(field: str, value: str) -> None:
    """Check that `value` is a supported load balancing algorithm."""
    if value not in BALANCE:
        raise ConfigError(f"{field} {value!r}: use one of {', '.join(BALANCE)}")


def check_health_check(field: str, value: str) -> None:
    """Check that `value` is empty, a path, or a method and a path."""
    if value and not _HEALTH_CHECK.fullmatch(value):
        raise ConfigError(f"{field} {value!a:.80}: write it like '/healthz' or 'GET /healthz'")


def with_method(health_check: str) -> str:
    """Return `health_check` with its HTTP method. A bare path means GET."""
    return f"GET {health_check}" if health_check.startswith("/") else health_check


def line_problem(line: str) -> str:
    """Return why `line` cannot be added to a section, or "" to leave that decision to HAProxy."""
    words = split_words(line)
    if not words or UNPRINTABLE.search(line) or len(line) > MAX_LINE:
        return f"give lines of 1 to {MAX_LINE} printable characters"
    if words[0] in SECTIONS or words[0] in _FORBIDDEN_KEYWORDS or words[:2] == ("setenv", "LB_DIGEST"):
        return f"{words[0]} is not allowed here"
    return ""


def check_lines(field: str, lines: tuple[str, ...]) -> None:
    """Check that each of the operator's lines is a single allowed line. HAProxy validates its meaning."""
    if len(lines) > MAX_CARRIED_LINES:
        raise ConfigError(f"{field}: {len(lines)} lines exceed the limit of {MAX_CARRIED_LINES}")
    for line in lines:
        if problem := line_problem(line):
            raise ConfigError(f"{field} {line!a:.60}: {problem}")


def is_bind(text: str) -> bool:
    """Return whether `text` is an address to listen on, such as ``*:80``, ``:80`` or ``[::1]:80``."""
    found = _BIND.fullmatch(text)
    return found is not None and parse_port(found[3]) is not None and _is_host(found[1] or found[2])


def check_binds(field: str, binds: Iterable[str]) -> None:
    """Check that `binds` are addresses to listen on, optionally followed by options of HAProxy's ``bind``."""
    for bind in binds:
        address, _, options = bind.partition(" ")
        if not is_bind(address) or UNPRINTABLE.search(options) or "#" in options:
            raise ConfigError(
                f"{field} {bind!r:.80}: write it like *:80, 127.0.0.1:8080 or [::]:80, optionally "
                "followed by HAProxy bind options"
            )


def acl_lines(start: str, patterns: Iterable[str]) -> Iterator[str]:
    """Yield the lines of an ACL. `start` is its name and its sample, and `patterns` are safe words."""
    patterns = list(patterns)
    for first in range(0, len(patterns), MAX_PATTERNS_PER_LINE):
        yield f"acl {start} {' '.join(patterns[first : first + MAX_PATTERNS_PER_LINE])}"


def is_loopback_bind(bind: str) -> bool:
    """Return whether `bind` is an address to listen on that only this host can reach."""
    found = _BIND.fullmatch(bind)
    if found is None or not is_bind(bind) or not (host := found[1] or found[2]):
        return False
    return ip_address(host).is_loopback


def _is_host(text: str | None) -> bool:
    try:
        return text is None or bool(ip_address(text))
    except ValueError:
        return False
