"""Decides how the requests of each backend wait.

A backend uses the listener unless one of its lines is a blocker (see `blockers`). It then gets a single rule
instead, which waits before the first connection attempt.

A backend without `wait_for_server` waits by default, but only where that cannot change a healthy site. The
backend must have no blocker and no sticky clients, and the operator must not use Lua.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from hashlib import sha256

from msgspec import Struct

from lb.haproxy.backend.choices import affinity_of
from lb.haproxy.backend.defaults import RETRIES
from lb.haproxy.backend.waiting import script
from lb.haproxy.backend.waiting.blockers import find_blockers, free_counters, state_fetches
from lb.haproxy.backend.waiting.listener import SHARED_LINES, Listener, limits_rule, listener_lines
from lb.haproxy.backend.waiting.passes import abort_option, backend_lines, responds_without_server
from lb.haproxy.config.maxconn import global_limits, limits_connections
from lb.haproxy.config.parser import WAIT_NAME, Line, Section, global_lines, unquoted
from lb.haproxy.config.proxy import Proxy, proxies_of, seconds_of
from lb.policy.traffic.inputs import Affinity

MAX_BACKLOG = 1000
"""The most connections of one backend that the kernel queues for the listener."""
MAX_DEFAULT_WAIT = 20.0
"""Seconds that one request waits by default, at most. Without the wait, its attempts to connect take 16 s."""
MIN_TIMEOUT = MAX_DEFAULT_WAIT + 10.0
"""Seconds of ``timeout client`` and ``timeout server`` with room for the default wait and a response."""
_IF_EARLY_VERSION = ".if !version_atleast(3.0)"
DEFAULTS_LINES = (
    "# wait_for_server: before HAProxy 3.0, frontends need this option to notice that a client has left.",
    _IF_EARLY_VERSION,
    "option abortonclose",
    ".endif",
)
NO_WAIT_LINES = (_IF_EARLY_VERSION, "no option abortonclose", ".endif")
NEEDS_RESPONSE = "{ req.hdr(upgrade) -m found } || { req.hdr(expect) -m found }"
"""The clients that send their data only after a first response, such as a WebSocket's."""


class Waiting(Struct, frozen=True):
    """How the requests of one backend wait.

    Attributes:
        lines: must precede the backend's other HTTP rules.
        listener_lines: what the listener needs for this backend.
        limitation: what an operator should know if the backend cannot use the listener.
        is_default: whether the requests wait although `wait_for_server` is not set.
        replaces_retries: whether a request should wait as soon as each server has failed one connection.
    """

    lines: tuple[str, ...] = ()
    listener_lines: tuple[str, ...] = ()
    limitation: str = ""
    is_default: bool = False
    replaces_retries: bool = False

    @property
    def uses_listener(self) -> bool:
        """Whether a request also waits after a failed connection attempt."""
        return bool(self.listener_lines)


def plan_waiting(
    proxies: Iterable[Proxy],
    waits: Mapping[str, float],
    sections: Sequence[Section],
    directory: str,
    by_default: Set[str] = frozenset(),
    *,
    has_low_maxconn: bool = False,
) -> dict[str, Waiting]:
    """Return the lines for those `proxies` that need any, which is {} if no request waits.

    `waits` has the seconds that the operator has set, and `by_default` the backends that may wait without a
    setting. `sections` are all sections that HAProxy loads, and `directory` is the directory of haproxy.cfg.
    `has_low_maxconn` says that HAProxy accepts few connections, even if no line limits them.
    """
    has_setting = any(waits.values())
    if _uses_lua(sections) or not script.can_load_from(directory):
        by_default = frozenset()
    if not has_setting and not by_default:
        return {}
    # The backup server would change the result of a line that counts a backend's servers.
    fetches = state_fetches(sections)
    counting_lines = {each.backend: each.line for each in fetches if each.counts_servers}
    site = _site_id(sections, directory)
    maxconns = global_limits(sections, "maxconn")
    has_few_connections = has_low_maxconn or limits_connections(sections)
    backlog = _backlog(maxconns, backends=len(by_default) + sum(seconds > 0 for seconds in waits.values()))
    all_frontends = [each for each in proxies_of(sections) if each.section.keyword in ("frontend", "listen")]
    plans = {}
    for proxy in proxies:
        name = proxy.section.name
        is_default = name in by_default and proxy.is_http and affinity_of(proxy) is Affinity.NONE
        milliseconds = round((MAX_DEFAULT_WAIT if is_default else waits.get(name, 0.0)) * 1000)
        has_own_wait = milliseconds > 0 and not is_default
        cancelling_lines = _cancel_abort_option(proxy) if has_setting and not has_own_wait else ()
        frontends = [each for each in all_frontends if _can_route(each, name)]
        blocker = counting_lines.get(name) or next(find_blockers(proxy, frontends), None)
        if milliseconds and blocker is None:
            socket = f"abns@gossip-lb-{sha256(f'{site} {name}'.encode()).hexdigest()[:16]}"
            counter = free_counters([*frontends, proxy])[0]
            listener = Listener(milliseconds, socket, backlog, counter, frontends, is_default)
            lines = (*cancelling_lines, *backend_lines(proxy, listener))
            waits_well = _waits_as_well_as_it_retries(proxy, frontends, has_few_connections)
            plans[name] = Waiting(
                lines,
                tuple(listener_lines(proxy, listener)),
                is_default=is_default,
                replaces_retries=has_own_wait or waits_well,
            )
        elif has_own_wait and blocker is not None:
            plans[name] = _wait_in_backend(proxy, milliseconds, frontends, blocker)
        elif has_setting:
            plans[name] = Waiting(cancelling_lines)
    return plans


def listener_section(backends: Iterable[Waiting]) -> tuple[str, ...]:
    """Return the section in which the requests of `backends` wait. It belongs above all ``defaults``."""
    lines = [line for backend in backends for line in backend.listener_lines]
    if not lines:
        return ()
    body = (*SHARED_LINES, *lines, "use_backend %[so_name]")  # each socket is named after its backend
    return f"listen {WAIT_NAME}", *(f"    {line}" for line in body)


def frontend_rules(longest_wait: float, timeout_client: str) -> tuple[str, ...]:
    """Return the lines that keep `timeout_client` from ending the wait of a client that has more to send."""
    timeout = seconds_of(timeout_client) or 0.0
    if not 0 < timeout <= longest_wait:
        return ()
    rule = f"http-request set-timeout client {round((timeout + longest_wait) * 1000)} if {NEEDS_RESPONSE}"
    return ".if version_atleast(2.9)", rule, ".endif"


def _waits_as_well_as_it_retries(proxy: Proxy, frontends: Sequence[Proxy], has_few_connections: bool) -> bool:
    """Return whether the default wait saves each request that further attempts to reach a silent host would.

    Unlike those attempts, a wait can count towards the timeouts, use a second connection, and delay the
    operator's rules. It also has a fixed length.
    """
    timeouts = [proxy.find("timeout", "server"), *(each.find("timeout", "client") for each in frontends)]
    seconds = (seconds_of(line.words[-1]) for line in timeouts if line)
    if any(each and each < MIN_TIMEOUT for each in seconds):  # 0 means no timeout
        return False
    if has_few_connections or any(each.find("maxconn") for each in frontends):
        return False
    retries = proxy.find("retries")
    if retries and retries.words[-1].isdecimal() and int(retries.words[-1]) > RETRIES:
        return False
    return not responds_without_server(proxy)


def _can_route(frontend: Proxy, backend: str) -> bool:
    """Return whether `frontend` may send requests to `backend`."""
    rules = (line.words for line in frontend.effective_lines if line.words[0].endswith("_backend"))
    targets = [frontend.section.name, *(unquoted(word) for words in rules for word in words[1:2])]
    return any(target == backend or "%" in target for target in targets)


def _backlog(maxconns: Sequence[int], backends: int) -> int:
    """Return a backlog at which the queues of all `backends` together stay below the global ``maxconn``.

    Each waiting client needs a second connection, to the listener. If queued clients used up ``maxconn``, the
    listener could never accept them.
    """
    shares = backends + 3  # the spare shares are a margin for the connections that are not queued
    return min([MAX_BACKLOG, *(max(1, limit // shares) for limit in maxconns)])


def _uses_lua(sections: Sequence[Section]) -> bool:
    """Return whether the operator configures Lua. Some of those lines must precede every script."""
    return any(line.words[0].startswith(("lua-", "tune.lua.")) for line in global_lines(sections))


def _cancel_abort_option(proxy: Proxy) -> tuple[str, ...]:
    """Return the lines that cancel ``abortonclose``, which `proxy` inherits for `wait_for_server`."""
    is_frontend_too = proxy.find("use_backend") or proxy.find("default_backend")
    return () if is_frontend_too or proxy.find("option", "abortonclose") else NO_WAIT_LINES


def _wait_in_backend(proxy: Proxy, milliseconds: int, frontends: Sequence[Proxy], blocker: Line) -> Waiting:
    """Return the lines for a backend that cannot use the listener, because of the line `blocker`."""
    # An old worker gets no more servers. In HAProxy 2.6, its ``nbsrv`` is 0 even if its servers are UP.
    rule = f"http-request {script.BACKEND_ACTION} {milliseconds} if {{ nbsrv eq 0 }} !{{ stopping }}"
    rule += f" !{script.has_just_rejected(proxy.section.name)}"
    limitation = (
        f"because of '{blocker.directive}', requests wait only if they arrive while no server is UP, "
        "and fail if HAProxy is reloaded meanwhile"
    )
    label = "# wait_for_server: hold new requests while no server is UP."
    limits = f"{limits_rule(frontends)} if {{ nbsrv eq 0 }}"
    return Waiting((label, *abort_option(proxy), limits, rule), limitation=limitation)


def _site_id(sections: Sequence[Section], directory: str) -> str:
    """Return a text that differs between the HAProxy processes in one network namespace.

    Containers can share a network, and have haproxy.cfg at the same path. Their ports differ.
    """
    binds = (line.words[1:2] for section in sections for line in section.lines if line.words[0] == "bind")
    return f"{directory} {''.join(next(binds, ()))}"
