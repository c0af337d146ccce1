"""The lines that make requests wait while their backend has no server. No I/O.

The backend gets a last backup server, which leads to a listener of the same HAProxy. So a request arrives
there whenever load balancing finds no other server, also after failed connection attempts. The listener holds
the request until the backend has a server, and then sends it through the backend a second time::

    client -> frontend -> backend -> backup server -> listener -> backend -> server
              '--------- first pass ----------'       '----- second pass -----'

An old worker gets no more servers. It starts the second pass at once, whose backup server then leads to the
listener of the new worker. The socket is abstract, because a chroot would hide a file.

The other lines make the two passes act like one: each rule of the backend runs once, and the PROXY protocol
carries the client's address. A backend for which that is impossible gets a single rule that waits before the
first connection attempt. `_blockers` decides that.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import sha256
from itertools import pairwise

from msgspec import Struct

from lb.haproxy.config.parser import WAIT_NAME, Line, Section, unquoted
from lb.haproxy.config.proxy import Proxy, seconds_of
from lb.haproxy.config.user_config import RESPONSE_RULES
from lb.haproxy.config.wait_for_server import BACKEND_ACTION, NO_SERVER_RULE, WILL_WAIT_ACTION, state_fetches

LISTENER_SLOTS = 1_000_000_000
"""The backup server's ``maxconn``. It shows in ``be_conn_free`` exactly if the backend has no other server.

HAProxy has no fetch that tells a backup server in use from an active server.
"""
SERVER_ID = 2**31 - 1
"""Without an ID of its own, the backup server would renumber the operator's servers, and change hashes."""
DEFAULTS_LINES = (".if !version_atleast(3.0)", "option abortonclose", ".endif")
"""Early versions notice a closed connection only if the frontend has inherited this option."""
NEEDS_RESPONSE = "{ req.hdr(upgrade) -m found } || { req.hdr(expect) -m found }"
"""The clients that send their data only after a first response, such as a WebSocket's."""
_ID_HEADER = "X-Gossip-Wait"
_WILL_WAIT = "{ var(txn.lb_will_wait) -m found }"
_SECOND_PASS = f"{{ fe_name -m str {WAIT_NAME} }}"
_HAS_WAITED = f"{{ srv_name -m str {WAIT_NAME} }}"
_SERVER_CHOICE = ("balance", "use-server", "stick", "default-server", "server", "server-template")
_SECOND_PASS_LINES = (*_SERVER_CHOICE, "tcp-request", "tcp-response", "force-persist", "ignore-persist")
_CLIENT_STATE = re.compile(r"\bvar\((?:txn|req|sess)\.|\bssl_(?:fc|c_)|send-proxy-v2-ssl|capture\.req|%ID\b")
"""Matches what only the first pass knows."""
_SERVER_STATE = re.compile(r"%(?:\{[^}]*\})?s[ip]?\b|\bsrv_(?:name|id)\b|\bbc_")
"""Matches what only the second pass knows."""
_BLOCKING_LINES = (
    *(("option", name) for name in ("allbackups", "originalto", "forwarded")),
    *(("http-request", name) for name in ("set-timeout", "set-dst", "set-dst-port")),
    ("redirect",),
)
_BLOCKING_OPTIONS = frozenset(("backup", "track", "redir", "socks4", "namespace", "source", "crt"))
"""With ``crt``, the listener would let any local process use HAProxy's client certificate."""
_CANCELLED_OPTIONS = {"ssl": "no-ssl", "check": "no-check", "agent-check": "no-agent-check"}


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


def plan_waiting(
    proxies: Iterable[Proxy], waits: Mapping[str, float], sections: Sequence[Section], directory: str
) -> dict[str, Waiting]:
    """Return how each of the `proxies` waits that has its seconds in `waits`.

    `sections` are all sections that HAProxy loads, and `directory` is the directory of haproxy.cfg.
    """
    counted = {backend: line for backend, line, counts_servers in state_fetches(sections) if counts_servers}
    site = _site_id(sections, directory)
    found = {}
    for proxy in proxies:
        name = proxy.section.name
        if not (milliseconds := round(waits.get(name, 0.0) * 1000)):
            continue
        if blocker := counted.get(name) or next(_blockers(proxy), None):
            found[name] = _wait_in_backend(proxy, milliseconds, blocker)
        else:
            socket = f"abns@gossip-lb-{sha256(f'{site} {name}'.encode()).hexdigest()[:16]}"
            found[name] = _wait_in_listener(proxy, milliseconds, socket)
    return found


def listener_section(backends: Iterable[Waiting]) -> tuple[str, ...]:
    """Return the section in which the requests of `backends` wait. It belongs above all ``defaults``."""
    lines = [line for backend in backends for line in backend.listener_lines]
    if not lines:
        return ()
    general = (
        "mode http",
        "# The first pass enforces the client's timeouts.",
        *(f"timeout {name} 24d" for name in ("client", "connect", "server")),
        "option abortonclose",
        "stick-table type string len 36 size 100k expire 1s store conn_cur",
        "unique-id-format %[var(txn.lb_wait)]",
        "# The second pass skips the rule that says which requests may run twice.",
        "http-request disable-l7-retry",
    )
    return f"listen {WAIT_NAME}", *(f"    {line}" for line in (*general, *lines, "use_backend %[so_name]"))


def frontend_rules(longest_wait: float, timeout_client: str) -> tuple[str, ...]:
    """Return the lines that keep `timeout_client` from ending the wait of a client that has more to send."""
    timeout = seconds_of(timeout_client) or 0.0
    if not 0 < timeout <= longest_wait:
        return ()
    rule = f"http-request set-timeout client {round((timeout + longest_wait) * 1000)} if {NEEDS_RESPONSE}"
    return ".if version_atleast(2.9)", rule, ".endif"


def _blockers(proxy: Proxy) -> Iterator[Line]:
    """Yield the lines of `proxy` whose meaning a backup server or a second pass would change."""
    for words in _BLOCKING_LINES:
        line = proxy.find(*words)
        if line is not None and line.words[0] != "no":
            yield line
    own = set(proxy.section.lines)
    for line in (*proxy.effective_lines, *proxy.section.lines):
        keyword = line.words[0]
        if keyword in ("http-request", *RESPONSE_RULES) and line not in own:
            yield line  # the rules of a ``defaults`` section run before a rule could skip them
        if keyword in _SECOND_PASS_LINES and _CLIENT_STATE.search(" ".join(line.words)):
            yield line
        if keyword == "default-server" and not _BLOCKING_OPTIONS.isdisjoint(line.words):
            yield line
        if keyword in ("server", "server-template") and "backup" in line.words[3:]:
            yield line
    for keyword in RESPONSE_RULES:
        needs_second_pass = _rule_that_reads(proxy, keyword, _SERVER_STATE)
        if needs_second_pass and _rule_that_reads(proxy, keyword, _CLIENT_STATE):
            yield needs_second_pass


def _wait_in_backend(proxy: Proxy, milliseconds: int, blocker: Line) -> Waiting:
    # An old worker gets no more servers. In HAProxy 2.6, its ``nbsrv`` is 0 even if its servers are UP.
    rule = f"http-request {BACKEND_ACTION} {milliseconds} if {{ nbsrv eq 0 }} !{{ stopping }}"
    limitation = (
        f"because of '{' '.join(blocker.words)}', requests wait only if they arrive while no server is UP, "
        "and fail if HAProxy is reloaded meanwhile"
    )
    return Waiting((*_options(proxy, milliseconds), rule), limitation=limitation)


def _wait_in_listener(proxy: Proxy, milliseconds: int, socket: str) -> Waiting:
    name = proxy.section.name
    inherited = (_CANCELLED_OPTIONS.get(keyword) for keyword in sorted(proxy.server_keywords()))
    server = (
        *(f"server {WAIT_NAME} {socket} id {SERVER_ID} backup weight 1 non-stick", *filter(None, inherited)),
        f"minconn {LISTENER_SLOTS} maxconn {LISTENER_SLOTS} pool-max-conn 0",
        "send-proxy-v2 proxy-v2-options unique-id",
    )
    has_no_server = f"{{ nbsrv eq 1 }} {{ be_conn_free gt {LISTENER_SLOTS // 2} }}"
    lines = (
        *_options(proxy, milliseconds),
        " ".join(server),
        NO_SERVER_RULE,
        f"http-request {WILL_WAIT_ACTION} int(1) if {has_no_server}",
        *_timeout_rules(proxy, milliseconds),
        # Unread data hides a closed connection from the listener. This entry lasts as long as the first pass.
        f"http-request set-header {_ID_HEADER} %[uuid] if {_WILL_WAIT}",
        f"http-request track-sc2 req.fhdr({_ID_HEADER}) table {WAIT_NAME} if {_WILL_WAIT}",
        *_forwardfor_rules(proxy),
        f"http-request allow if {_SECOND_PASS}",
        *_cookie_rules(proxy),
        *_response_rules(proxy),
    )
    listener_lines = (
        f"bind {socket} name {name} accept-proxy",
        f"http-request lua.gossip_wait_in_listener {milliseconds} if {{ so_name -m str -- {name} }}",
    )
    return Waiting(lines, listener_lines)


def _options(proxy: Proxy, milliseconds: int) -> Iterator[str]:
    """Yield the options that a waiting request needs, unless the operator has set them."""
    if proxy.find("option", "abortonclose") is None:
        yield "option abortonclose"
    # The default is the connect timeout, which is too short for all requests that are released together.
    if proxy.find("timeout", "queue") is None:
        connect = proxy.find("timeout", "connect")
        default = seconds_of(connect.words[-1]) if connect else None
        if default and default * 1000 < milliseconds:
            yield f"timeout queue {milliseconds}"


def _timeout_rules(proxy: Proxy, milliseconds: int) -> Iterator[str]:
    """Yield the rule that adds the wait to the first pass's ``timeout server``, which includes the wait."""
    timeout = proxy.find("timeout", "server")
    if timeout is None or seconds_of(timeout.words[-1]) == 0:
        return
    if proxy.find("use_backend") is not None:
        return  # in a ``listen`` section, the rule would also apply to the requests for other backends
    yield f"http-request set-timeout server be_server_timeout,add({milliseconds}) if {_WILL_WAIT}"


def _forwardfor_rules(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that removes the first pass's ``option forwardfor`` header, which the second repeats."""
    line = proxy.find("option", "forwardfor")
    if line is None or "if-none" in line.words:
        return
    values = dict(pairwise(line.words))
    exception = f" !{{ src {values['except']} }}" if "except" in values else ""
    header = values.get("header", "X-Forwarded-For")
    yield f"http-request lua.gossip_remove_last_header {header} if {_SECOND_PASS}{exception}"


def _cookie_rules(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that keep the sticky cookie of the second pass.

    The first pass replaces that cookie with an expired one, because the backup server has no cookie.
    """
    line = proxy.find("cookie")
    if line is None or "insert" not in line.words:
        return
    name = unquoted(line.words[1])
    last_header = "res.fhdr(set-cookie,-1)"
    is_sticky_cookie = f"{{ {last_header} -m beg -- '{name}=' }}"
    yield f"http-response set-var(txn.lb_cookie) {last_header} if {_HAS_WAITED} {is_sticky_cookie}"
    is_expired = f"'^{re.escape(name)}=; Expires=.*'"
    yield f"http-after-response replace-header Set-Cookie {is_expired} %[var(txn.lb_cookie)] if {_HAS_WAITED}"
    yield f"http-after-response del-header Set-Cookie if {_HAS_WAITED} {{ res.fhdr(set-cookie,1) -m len 0 }}"


def _response_rules(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that skip the operator's response rules in the pass that lacks their values."""
    for keyword in RESPONSE_RULES:
        if proxy.find(keyword) is not None:
            needs_server = _rule_that_reads(proxy, keyword, _SERVER_STATE) is not None
            yield f"{keyword} allow if {_HAS_WAITED if needs_server else _SECOND_PASS}"


def _rule_that_reads(proxy: Proxy, keyword: str, values: re.Pattern[str]) -> Line | None:
    rules = (line for line in proxy.effective_lines if line.words[0] == keyword)
    return next((line for line in rules if values.search(" ".join(line.words))), None)


def _site_id(sections: Sequence[Section], directory: str) -> str:
    """Return a text that differs between the HAProxy processes in one network namespace.

    Containers can share a network, and have haproxy.cfg at the same path. Their ports differ.
    """
    binds = (line.words[1:2] for section in sections for line in section.lines if line.words[0] == "bind")
    return f"{directory} {''.join(next(binds, ()))}"
