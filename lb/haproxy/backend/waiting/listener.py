"""The lines of the listener that holds a request between its two passes through a backend."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from lb.haproxy.backend.waiting import cookie, retries
from lb.haproxy.backend.waiting.script import LIMITS_ACTION
from lb.haproxy.config.proxy import Proxy

ERROR_HEADER = "X-Gossip-Error"
ERRORS = ("502", "503", "504")
SHARED_LINES = (
    "# wait_for_server: requests wait here, and then pass their backend a second time.",
    "#   client -> backend (first pass) -> this listener -> backend (second pass) -> server",
    "# If the backend again has no server, the second pass returns here, and so acts as a first pass.",
    "# An old worker releases its requests after a reload. They return in that way to the new worker.",
    "mode http",
    "# The first pass enforces the timeouts, so these have HAProxy's maximum.",
    "# Only the client timeout has an effect, because this listener has no server of its own.",
    *(f"timeout {name} 24d" for name in ("client", "connect", "server")),
    "option abortonclose",
    "# The IDs of the waiting requests whose clients are still connected.",
    "stick-table type string len 36 size 100k expire 1s store conn_cur",
    "# The script keeps a request's deadline in lb_wait. The PROXY header keeps it if the request returns.",
    "unique-id-format %[var(txn.lb_wait)]",
    "# Mark the errors that HAProxy has made, so that the first pass can use its frontend's pages.",
    f"http-after-response set-header {ERROR_HEADER} %ST",
    f"http-after-response del-header {ERROR_HEADER} if {{ var(txn.lb_responded) -m found }} || "
    f"!{{ res.hdr({ERROR_HEADER}) {' '.join(ERRORS)} }}",
)


class Listener(Struct, frozen=True):
    """The values for one backend's use of the listener."""

    milliseconds: int
    socket: str
    backlog: int
    counter: str  # the number of a stick counter that the operator does not use
    frontends: Sequence[Proxy]  # those that can send requests to the backend
    is_default: bool  # the operator has not set `wait_for_server`


def listener_lines(proxy: Proxy, listener: Listener) -> Iterator[str]:
    """Yield the lines that receive and hold a request of `proxy`, and prepare its second pass."""
    name = proxy.section.name
    is_backend = f"{{ so_name -m str -- {name} }}"
    yield "# Each backend has a local socket with its name. The script holds a request until a server is UP"
    yield "# or the milliseconds have passed. Waiting requests may fill half of each maxconn, so lb_frontends"
    yield "# lists /NAME=MAXCONN for each frontend that has its own limit, or is only a slash."
    yield "# The backlog takes a burst of requests, but is too short to use up the global maxconn."
    yield f"bind {listener.socket} name {name} accept-proxy backlog {listener.backlog}"
    yield f"{limits_rule(listener.frontends)} if {is_backend}"
    yield f"http-request lua.gossip_wait_in_listener {listener.milliseconds} if {is_backend}"
    yield from retries.second_pass_rules(proxy, listener.frontends, is_backend)
    retry_on = proxy.find("retry-on")
    if retry_on and not {"503", "all-retryable-errors"}.isdisjoint(retry_on.words):
        # The first pass would retry a 503, and so wait again. It restores the status from the header.
        yield f"http-after-response set-status 599 if {is_backend} {{ res.hdr({ERROR_HEADER}) 503 }}"
    yield from cookie.restore_in_request(proxy, is_backend)


def limits_rule(frontends: Iterable[Proxy]) -> str:
    """Return the rule that gives the script the ``maxconn`` of each frontend that has one."""
    limits = ((each.section.name, line.words[-1]) for each in frontends if (line := each.find("maxconn")))
    pairs = "/".join(f"{name}={limit}" for name, limit in limits if limit.isdecimal())
    return f"http-request {LIMITS_ACTION} str(/{pairs})"
