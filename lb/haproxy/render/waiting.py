"""The lines that make requests wait while their backend has no server. No I/O.

The backend gets a last backup server, which leads to a listener of the same HAProxy. So a request arrives
there whenever load balancing finds no other server, also after failed connection attempts. The listener holds
the request until the backend has a server, and then sends it through the backend a second time::

    client -> frontend -> backend -> backup server -> listener -> backend -> server
              '--------- first pass ----------'       '----- second pass -----'

An old worker gets no more servers. It starts the second pass at once, whose backup server then leads to the
listener of the new worker. The socket is abstract, because a chroot would hide a file.

The other lines make the two passes act like one: each rule of the backend runs once, and the PROXY protocol
carries the client's address. A request header carries what the first pass has removed, and a response header
lets the first pass make all error pages. A backend for which that is impossible gets a single rule that waits
before the first connection attempt. `lb.haproxy.render.wait_blockers` decides that.

The ``lua.`` actions are in the script of `lb.haproxy.config.wait_for_server`. That script sets ``lb_wait``
(the request's deadline), ``lb_untried`` (no pass has retried the request) and ``lb_no_server`` (a timeout).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import sha256
from itertools import pairwise

from msgspec import Struct

from lb.haproxy.config import wait_for_server
from lb.haproxy.config.parser import WAIT_NAME, Line, Section, unquoted
from lb.haproxy.config.proxy import Proxy, proxies_of, seconds_of
from lb.haproxy.config.user_config import RESPONSE_RULES
from lb.haproxy.config.wait_for_server import HAS_NO_SERVER, HAS_WAITED, LISTENER_SLOTS, NO_SERVER_RULE
from lb.haproxy.render import wait_cookie
from lb.haproxy.render.wait_blockers import find_blockers, free_counters, rule_that_reads_server

MAX_BACKLOG = 1000
"""The most connections of one backend that the kernel queues for the listener."""
SERVER_ID = 2**31 - 1
"""Without an ID of its own, the backup server would renumber the operator's servers, and change hashes."""
DEFAULTS_LINES = (".if !version_atleast(3.0)", "option abortonclose", ".endif")
"""Early versions notice a closed connection only if the frontend has inherited this option."""
NO_WAIT_LINES = (DEFAULTS_LINES[0], "no option abortonclose", ".endif")
NEEDS_RESPONSE = "{ req.hdr(upgrade) -m found } || { req.hdr(expect) -m found }"
"""The clients that send their data only after a first response, such as a WebSocket's."""
_ID_HEADER, _ERROR_HEADER = "X-Gossip-Wait", "X-Gossip-Error"
_ERRORS = ("502", "503", "504")
_IDEMPOTENT = "method GET HEAD OPTIONS PUT DELETE TRACE"
_TEMPLATE_RETRY_RULE = "http-request disable-l7-retry unless idempotent"
_WILL_WAIT = "{ var(txn.lb_will_wait) -m found }"  # a first pass, on its way to the listener
_SECOND_PASS = f"{{ fe_name -m str {WAIT_NAME} }}"  # a request that comes from the listener


class Waiting(Struct, frozen=True):
    """How the requests of one backend wait.

    Attributes:
        lines: must precede the backend's other HTTP rules.
        listener_lines: what the listener needs for this backend.
        limitation: what an operator should know if the backend cannot use the listener.
    """

    lines: tuple[str, ...] = ()
    listener_lines: tuple[str, ...] = ()
    limitation: str = ""

    @property
    def uses_listener(self) -> bool:
        """Whether a request also waits after a failed connection attempt."""
        return bool(self.listener_lines)


class _Listener(Struct, frozen=True):
    """The values for one backend's use of the listener."""

    milliseconds: int
    socket: str
    backlog: int
    counter: str  # the number of a stick counter that the operator does not use
    frontends: Sequence[Proxy]  # those that can send requests to the backend


def plan_waiting(
    proxies: Iterable[Proxy], waits: Mapping[str, float], sections: Sequence[Section], directory: str
) -> dict[str, Waiting]:
    """Return the lines for each of the `proxies`, or {} if none of them has its seconds in `waits`.

    `sections` are all sections that HAProxy loads, and `directory` is the directory of haproxy.cfg.
    """
    if not any(waits.values()):
        return {}
    # The backup server would change the result of a line that counts a backend's servers.
    fetches = wait_for_server.state_fetches(sections)
    counting_lines = {each.backend: each.line for each in fetches if each.counts_servers}
    site = _site_id(sections, directory)
    backlog = _backlog(sections, backends=sum(seconds > 0 for seconds in waits.values()))
    all_frontends = [each for each in proxies_of(sections) if each.section.keyword in ("frontend", "listen")]
    plans = {}
    for proxy in proxies:
        name = proxy.section.name
        milliseconds = round(waits.get(name, 0.0) * 1000)
        if not milliseconds:
            plans[name] = _do_not_wait(proxy)
            continue
        frontends = [each for each in all_frontends if _can_route(each, name)]
        blocker = counting_lines.get(name) or next(find_blockers(proxy, frontends), None)
        if blocker is not None:
            plans[name] = _wait_in_backend(proxy, milliseconds, _limits_rule(frontends), blocker)
            continue
        socket = f"abns@gossip-lb-{sha256(f'{site} {name}'.encode()).hexdigest()[:16]}"
        counter = free_counters([*frontends, proxy])[0]
        plans[name] = _wait_in_listener(proxy, _Listener(milliseconds, socket, backlog, counter, frontends))
    return plans


def listener_section(backends: Iterable[Waiting]) -> tuple[str, ...]:
    """Return the section in which the requests of `backends` wait. It belongs above all ``defaults``."""
    lines = [line for backend in backends for line in backend.listener_lines]
    if not lines:
        return ()
    general = (
        "# wait_for_server: requests wait here, and then pass their backend a second time.",
        "mode http",
        "# The first pass enforces the client's timeouts.",
        *(f"timeout {name} 24d" for name in ("client", "connect", "server")),
        "option abortonclose",
        "stick-table type string len 36 size 100k expire 1s store conn_cur",
        "unique-id-format %[var(txn.lb_wait)]",
        "# Mark the errors that HAProxy has made, so that the first pass can use its frontend's pages.",
        f"http-after-response set-header {_ERROR_HEADER} %ST",
        f"http-after-response del-header {_ERROR_HEADER} if {{ var(txn.lb_responded) -m found }} || "
        f"!{{ res.hdr({_ERROR_HEADER}) {' '.join(_ERRORS)} }}",
    )
    return f"listen {WAIT_NAME}", *(f"    {line}" for line in (*general, *lines, "use_backend %[so_name]"))


def frontend_rules(longest_wait: float, timeout_client: str) -> tuple[str, ...]:
    """Return the lines that keep `timeout_client` from ending the wait of a client that has more to send."""
    timeout = seconds_of(timeout_client) or 0.0
    if not 0 < timeout <= longest_wait:
        return ()
    rule = f"http-request set-timeout client {round((timeout + longest_wait) * 1000)} if {NEEDS_RESPONSE}"
    return ".if version_atleast(2.9)", rule, ".endif"


def _can_route(frontend: Proxy, backend: str) -> bool:
    """Return whether `frontend` may send requests to `backend`."""
    rules = (line.words for line in frontend.effective_lines if line.words[0].endswith("_backend"))
    targets = [frontend.section.name, *(unquoted(word) for words in rules for word in words[1:2])]
    return any(target == backend or "%" in target for target in targets)


def _limits_rule(frontends: Iterable[Proxy]) -> str:
    """Return the rule that gives the script the ``maxconn`` of each frontend that has one."""
    limits = ((each.section.name, line.words[-1]) for each in frontends if (line := each.find("maxconn")))
    pairs = "/".join(f"{name}={limit}" for name, limit in limits if limit.isdecimal())
    return f"http-request {wait_for_server.LIMITS_ACTION} str(/{pairs})"


def _backlog(sections: Sequence[Section], backends: int) -> int:
    """Return a backlog at which the queues of all `backends` together stay below the global ``maxconn``.

    The listener accepts nothing at that limit. If all clients were in its queues, none would ever leave.
    """
    lines = (line.words for section in sections if section.keyword == "global" for line in section.lines)
    limits = (int(words[-1]) for words in lines if words[0] == "maxconn" and words[-1].isdecimal())
    return min([MAX_BACKLOG, *(max(1, limit // (backends + 3)) for limit in limits if limit)])


def _do_not_wait(proxy: Proxy) -> Waiting:
    """Return the lines that cancel the option which `proxy` inherits for the backends that wait."""
    is_frontend_too = proxy.find("use_backend") or proxy.find("default_backend")
    if is_frontend_too or proxy.find("option", "abortonclose"):
        return Waiting()
    return Waiting(NO_WAIT_LINES)


def _wait_in_backend(proxy: Proxy, milliseconds: int, limits_rule: str, blocker: Line) -> Waiting:
    # An old worker gets no more servers. In HAProxy 2.6, its ``nbsrv`` is 0 even if its servers are UP.
    rule = f"http-request {wait_for_server.BACKEND_ACTION} {milliseconds} if {{ nbsrv eq 0 }} !{{ stopping }}"
    limitation = (
        f"because of '{' '.join(blocker.words)}', requests wait only if they arrive while no server is UP, "
        "and fail if HAProxy is reloaded meanwhile"
    )
    label = "# wait_for_server: hold new requests while no server is UP."
    return Waiting(
        (label, *_options(proxy), f"{limits_rule} if {{ nbsrv eq 0 }}", rule), limitation=limitation
    )


def _wait_in_listener(proxy: Proxy, listener: _Listener) -> Waiting:
    """Return the lines for both passes. They share one section, so conditions select each pass's rules."""
    second_pass_request = (*_forwardfor_rules(proxy), f"http-request allow if {_SECOND_PASS}")
    second_pass_response = (f"http-response set-var(txn.lb_responded) int(1) if {_SECOND_PASS}",)
    # If no server has responded, the listener names the error in a header, and the first pass makes its page.
    first_pass_errors = (
        f"http-response set-var(txn.lb_error) res.hdr({_ERROR_HEADER}) if {HAS_WAITED}",
        *(f"http-response deny deny_status {n} if {{ var(txn.lb_error) -m str {n} }}" for n in _ERRORS),
    )
    lines = (
        f"# wait_for_server: a backup server leads to {WAIT_NAME}.",
        "# Its huge maxconn is a marker: be_conn_free includes it only while no other server is usable.",
        *_options(proxy),
        _backup_server(proxy, listener.socket),
        "# Prepare a request that will wait. Its second pass skips all later request rules.",
        *_first_pass_request(proxy, listener),
        *second_pass_request,
        "# Give a request that has waited the same response as any other request.",
        *first_pass_errors,
        *second_pass_response,
        *wait_cookie.keep_in_response(proxy),
        *_skip_response_rules_in_one_pass(proxy),
    )
    return Waiting(lines, tuple(_listener_lines(proxy, listener)))


def _backup_server(proxy: Proxy, socket: str) -> str:
    words = [f"server {WAIT_NAME} {socket} id {SERVER_ID} backup weight 1 non-stick"]
    words += (f"no-{name}" for name in ("agent-check", "check", "ssl") if name in proxy.server_keywords())
    words.append(f"minconn {LISTENER_SLOTS} maxconn {LISTENER_SLOTS} maxqueue 1 pool-max-conn 0")
    words.append("send-proxy-v2 proxy-v2-options unique-id")
    if ("proto", "h2") in pairwise(proxy.default_options):
        words.append("proto h2")
    return " ".join(words)


def _options(proxy: Proxy) -> Iterator[str]:
    """Yield the option that ends the wait of a client that has gone, unless the operator has set it."""
    if proxy.find("option", "abortonclose") is None:
        yield "option abortonclose"


def _first_pass_request(proxy: Proxy, listener: _Listener) -> Iterator[str]:
    """Yield the rules that prepare a request for the listener, if the backend has no other server."""
    yield f"http-request {wait_for_server.WILL_WAIT_ACTION} int(1) if {HAS_NO_SERVER}"
    # In a ``listen`` section, these rules would also apply to the requests for other backends.
    if not proxy.find("use_backend"):
        yield f"http-request lua.gossip_reject_if_full if {_WILL_WAIT}"
        if (timeout := proxy.find("timeout", "server")) and seconds_of(timeout.words[-1]) != 0:
            with_wait = f"be_server_timeout,add({listener.milliseconds})"
            yield f"http-request set-timeout server {with_wait} if {_WILL_WAIT}"
    yield NO_SERVER_RULE  # also ends a second pass whose wait was in vain
    yield from wait_cookie.guard_backup_server(proxy)
    yield f"http-request set-header {_ID_HEADER} %[uuid],{wait_cookie.named_server(proxy)} if {_WILL_WAIT}"
    # Unread data hides that a client has gone. The script polls this entry, which ends with the first pass.
    yield f"http-request track-sc{listener.counter} req.hdr({_ID_HEADER},1) table {WAIT_NAME} if {_WILL_WAIT}"
    if _second_pass_retries(proxy, listener):
        yield f"http-request disable-l7-retry if {_WILL_WAIT}"


def _listener_lines(proxy: Proxy, listener: _Listener) -> Iterator[str]:
    """Yield the lines that receive and hold a request of `proxy`, and prepare its second pass."""
    name = proxy.section.name
    is_backend = f"{{ so_name -m str -- {name} }}"
    yield f"bind {listener.socket} name {name} accept-proxy backlog {listener.backlog}"
    yield f"{_limits_rule(listener.frontends)} if {is_backend}"
    yield f"http-request lua.gossip_wait_in_listener {listener.milliseconds} if {is_backend}"
    yield from _retry_rules(proxy, listener, is_backend)
    yield from wait_cookie.restore_in_request(proxy, is_backend)


def _retry_rules(proxy: Proxy, listener: _Listener, is_backend: str) -> Iterator[str]:
    """Yield the listener's rules that let only one pass retry: the second if it can, or else the first."""
    exception = " !{ var(txn.lb_untried) -m found }" if _second_pass_retries(proxy, listener) else ""
    yield f"http-request disable-l7-retry if {is_backend}{exception}"
    if proxy.find(*_TEMPLATE_RETRY_RULE.split()):  # the second pass skips this rule, so repeat it here
        yield f"http-request disable-l7-retry if {is_backend} !{{ {_IDEMPOTENT} }}"
    retry_on = proxy.find("retry-on")
    if retry_on and not {"503", "all-retryable-errors"}.isdisjoint(retry_on.words):
        # The first pass would retry a 503, and so wait again. It restores the status from the header.
        yield f"http-after-response set-status 599 if {is_backend} {{ res.hdr({_ERROR_HEADER}) 503 }}"


def _second_pass_retries(proxy: Proxy, listener: _Listener) -> bool:
    """Return whether the second pass knows which requests may run twice. It skips the operator's rules."""
    lines = (" ".join(line.words) for each in (proxy, *listener.frontends) for line in each.effective_lines)
    rules = {line for line in lines if "disable-l7-retry" in line or line.startswith("acl idempotent ")}
    return rules <= {_TEMPLATE_RETRY_RULE, f"acl idempotent {_IDEMPOTENT}"} and not proxy.find("use_backend")


def _forwardfor_rules(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that removes the first pass's ``option forwardfor`` header, which the second repeats."""
    line = proxy.find("option", "forwardfor")
    if line is None or "if-none" in line.words:
        return
    values = dict(pairwise(line.words))
    exception = f" !{{ src {values['except']} }}" if "except" in values else ""
    header = values.get("header", "X-Forwarded-For")
    yield f"http-request lua.gossip_remove_last_header {header} if {_SECOND_PASS}{exception}"


def _skip_response_rules_in_one_pass(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that skip the operator's response rules in the pass that lacks their values."""
    for keyword in RESPONSE_RULES:
        if proxy.find(keyword) is not None:
            needs_server = rule_that_reads_server(proxy, keyword) is not None
            is_forwarded = f"{HAS_WAITED} !{{ var(txn.lb_error) -m found }}"
            yield f"{keyword} allow if {is_forwarded if needs_server else _SECOND_PASS}"


def _site_id(sections: Sequence[Section], directory: str) -> str:
    """Return a text that differs between the HAProxy processes in one network namespace.

    Containers can share a network, and have haproxy.cfg at the same path. Their ports differ.
    """
    binds = (line.words[1:2] for section in sections for line in section.lines if line.words[0] == "bind")
    return f"{directory} {''.join(next(binds, ()))}"
