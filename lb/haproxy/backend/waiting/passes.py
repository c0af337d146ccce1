"""The lines of a backend that a waiting request passes twice.

The lines make the two passes act like one, so that each of the operator's rules runs once. Both passes share
one section, so conditions select the pass. HAProxy runs the rules in this order:

    rule                                pass    position
    1. set lb_will_wait                 first   before 2 to 7, which test that variable
    2. 503 while too many wait          first   before 3, whose Lua call it saves
    3. set lb_no_server if full         first   before 5, which tests that variable
    4. add the wait to timeout server   first
    5. 503 if lb_no_server              either  before 9, because the listener sets it for the second pass
    6. track an ID                      first
    7. turn off retries                 first
    8. remove a repeated header         second
    9. skip the operator's rules        second  last, because ``allow`` ends the evaluation
    -- response --
    10. repeat HAProxy's own error      first   before 11, so that the error is not taken for a server's
    11. set lb_responded                second
    12. keep the sticky cookie          first
    13. skip the operator's rules       one     last, because ``allow`` ends the evaluation

A second pass that again finds no server also acts as a first pass. Each "#" line is printed in haproxy.cfg.
"""

import re
from collections.abc import Iterator
from itertools import chain, pairwise

from lb.haproxy.backend.choices import affinity_of
from lb.haproxy.backend.cookies import page
from lb.haproxy.backend.rule_kinds import is_password_rule
from lb.haproxy.backend.waiting import cookie, retries, script
from lb.haproxy.backend.waiting.blockers import rule_that_reads_server
from lb.haproxy.backend.waiting.listener import ERROR_HEADER, ERRORS, Listener
from lb.haproxy.backend.waiting.script import (
    HAS_WAITED,
    LISTENER_SLOTS,
    NO_SERVER_RULE,
    SECOND_PASS,
    WILL_WAIT,
)
from lb.haproxy.config.parser import WAIT_NAME, unquoted
from lb.haproxy.config.proxy import Proxy, seconds_of
from lb.haproxy.config.user_config import RESPONSE_RULES
from lb.policy.plan import DEFAULT_WAIT
from lb.policy.traffic.inputs import Affinity

SERVER_ID = 2**31 - 1
"""Without an ID of its own, the backup server would renumber the operator's servers, and change hashes."""
DEFAULT_SERVER_ID = SERVER_ID - 1
"""The backup server's ID if its backend waits by default. HAProxy 2.6 cannot give a script arguments."""
_ID_HEADER = "X-Gossip-Wait"  # gives the listener a request's ID, and the server that its cookie names
_NEEDS_NO_SERVER = re.compile(
    r"http-request (return|redirect|cache-use|use-service|lua\.)|stats |option persist|force-persist"
    r"|http-request (deny|tarpit|reject|silent-drop|auth)"
)
"""Matches the lines that can end a request although no server is UP."""


def backend_lines(proxy: Proxy, listener: Listener) -> Iterator[str]:
    """Yield the backup server of `proxy`, and the rules for both passes."""
    if listener.is_default:  # ``abortonclose`` would reject the half-closing clients of a healthy site
        yield f"# wait_for_server: requests wait in the first {DEFAULT_WAIT} s of an outage, or longer if"
        yield "# the servers are unreachable."
        yield f"# The script then puts {WAIT_NAME} into MAINT. It recognizes this backup server by its ID."
    else:
        yield "# wait_for_server: a request waits for a server, but only while its client is connected."
        yield from abort_option(proxy)
    yield from _backup_server(proxy, listener)
    yield from _request_rules(proxy, listener)
    yield from _response_rules(proxy)


def _request_rules(proxy: Proxy, listener: Listener) -> Iterator[str]:
    yield "# A request will wait if only the backup server is usable. nbsrv is the cheaper test."
    yield f"http-request {script.WILL_WAIT_ACTION} int(1) if {script.NO_USABLE_SERVER}"
    # The rules of a ``listen`` section also apply to the requests that it sends to other backends.
    # So such a section omits these rules, and its wait counts towards ``timeout server``.
    if not proxy.find("use_backend"):
        yield from _reject_without_script(proxy)
        yield "# At the global maxconn, lb:wait accepts no connection, so it could not even reject a request."
        yield "# This action then sets lb_no_server, without checking where a cookie would lead."
        if listener.is_default:
            yield "# If the servers are unreachable and lb:wait is full, the request waits in this action."
        yield f"http-request lua.gossip_reject_if_full if {WILL_WAIT}"
        yield from _extend_server_timeout(proxy, listener)
    yield "# lb:wait sets lb_no_server for a second pass at a timeout, 1,000 requests or half a maxconn."
    yield NO_SERVER_RULE
    yield from _identify_request(proxy, listener)
    yield from retries.first_pass_rules(proxy, listener.frontends)
    yield from _remove_first_forwardfor(proxy)
    yield "# A second pass needs the rules above to wait again. Later http-request rules run only once."
    yield f"http-request allow if {SECOND_PASS}"


def _response_rules(proxy: Proxy) -> Iterator[str]:
    # The listener lacks the frontend's error pages, so the first pass repeats the second pass's errors.
    yield "# If HAProxy itself has failed the second pass, send this frontend's error page instead."
    yield f"http-response set-var(txn.lb_error) res.hdr({ERROR_HEADER}) if {HAS_WAITED}"
    for status in ERRORS:
        yield f"http-response deny deny_status {status} if {{ var(txn.lb_error) -m str {status} }}"
    yield "# In the second pass, which alone has lb_wait, note that a server has responded."
    yield "http-response set-var(txn.lb_responded) int(1) if { var(txn.lb_wait) -m found }"
    yield from cookie.keep_in_response(proxy)
    yield from _skip_response_rules_in_one_pass(proxy)


def abort_option(proxy: Proxy) -> Iterator[str]:
    """Yield the option that ends the wait of a client that has gone, unless the operator has set it.

    A client that closes only the sending half of its connection counts as gone too.
    """
    if proxy.find("option", "abortonclose") is None:
        yield "option abortonclose"


def _backup_server(proxy: Proxy, listener: Listener) -> Iterator[str]:
    """Yield the server that leads to the listener. It cancels the default options that suit real servers."""
    yield f"# While no server is UP, this backup server takes requests to {WAIT_NAME}."
    yield "# The PROXY protocol carries the client's address. A fixed ID renumbers no server of yours."
    yield "# Its huge maxconn is a marker: be_conn_free includes it only while no other server is usable."
    yield "# The weight and minconn override any defaults. Without a pool, requests reach the newest worker."
    yield "# Without a maxqueue, connslots would report no number. non-stick keeps it out of stick tables."
    server_id = DEFAULT_SERVER_ID if listener.is_default else SERVER_ID
    words = [f"server {WAIT_NAME} {listener.socket} id {server_id} backup weight 1 non-stick"]
    words += (f"no-{name}" for name in ("agent-check", "check", "ssl") if name in proxy.server_keywords())
    words.append(f"minconn {LISTENER_SLOTS} maxconn {LISTENER_SLOTS} maxqueue 1 pool-max-conn 0")
    words.append("send-proxy-v2 proxy-v2-options unique-id")  # carries ``lb_wait`` through a reload
    yield " ".join((*words, *_protocol_options(proxy)))


def _protocol_options(proxy: Proxy) -> list[str]:
    """Return the options for HTTP/2 if the servers use it. HTTP/1.1 loses an empty gRPC call's status."""
    if ("proto", "h2") in pairwise(proxy.default_options):
        return ["proto h2"]
    servers = (line.words[3:] for line in proxy.section.lines if line.words[0].startswith("server"))
    options = pairwise(map(unquoted, chain(proxy.default_options, *servers)))
    offers_h2 = any(name in ("alpn", "npn", "proto") and "h2" in value.split(",") for name, value in options)
    return ["ws h1 proto h2"] if offers_h2 else []  # the servers may accept WebSockets only over HTTP/1.1


def _reject_without_script(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that sends a 503 without Lua while too many requests wait.

    A rejection in Lua costs as much as five served requests. This rule precedes the operator's rules, so it
    must spare each request that could get another response: from a rule that needs no server, or from the
    draining server that its cookie names.
    """
    if responds_without_server(proxy):
        return
    yield "# A cookie can still reach a draining server. This ACL says that the request cannot: either the"
    yield "# only free slots are the backup server's maxconn plus maxqueue, so nothing drains, or the"
    yield "# request has no page cookie (+ stands for none). A draining server without a maxconn gives -1."
    acl = script.NOT_STICKY_ACL  # an ACL matches if any of its lines does
    yield f"acl {acl} {script.NO_SERVER_DRAINS}"  # see the table of `LISTENER_SLOTS`
    if affinity_of(proxy) is Affinity.NONE:  # then only `page_cookie` can make a client sticky
        yield f"acl {acl} {page.FOLLOWS_NO_COOKIE}"
    yield "# For 100 ms after the script has found too many waiting requests, reject without running Lua."
    yield "# A stopping worker passes its requests on to the new worker instead."
    is_at_limit = f"{script.has_just_rejected(proxy.section.name)} !{{ stopping }}"
    yield f"http-request return status 503 default-errorfiles if {WILL_WAIT} {is_at_limit} {acl}"


def responds_without_server(proxy: Proxy) -> bool:
    """Return whether a rule can end a request although no server is UP.

    The rule of `basic_auth` does not count, because it precedes the wait.
    """
    lines = (line for line in proxy.effective_lines if not is_password_rule(line))
    return any(_NEEDS_NO_SERVER.match(line.directive) for line in lines)


def _extend_server_timeout(proxy: Proxy, listener: Listener) -> Iterator[str]:
    """Yield the rule that adds the wait to ``timeout server``, because the first pass sees a slow server."""
    timeout = proxy.find("timeout", "server")
    if timeout is not None and seconds_of(timeout.words[-1]) != 0:  # 0 means no timeout
        yield "# The wait must not count towards the server timeout."
        with_wait = f"be_server_timeout,add({listener.milliseconds})"
        yield f"http-request set-timeout server {with_wait} if {WILL_WAIT}"


def _identify_request(proxy: Proxy, listener: Listener) -> Iterator[str]:
    """Yield the rules that give a request an ID, and keep that ID in a stick table during the first pass.

    The listener cannot see a disconnect behind an unread request body. So the script ends the wait when the
    first pass stops tracking the ID.
    """
    yield "# Track an ID while the client is connected, so that the script notices when the client leaves."
    yield "# The script removes this header, ID,SERVER. SERVER carries the cookie of a `cookie` line, if any,"
    yield "# to the second pass."
    yield f"http-request set-header {_ID_HEADER} %[uuid],{cookie.named_server(proxy)} if {WILL_WAIT}"
    yield "# gossip-lb has chosen a stick counter that your own lines do not use."
    yield f"http-request track-sc{listener.counter} req.hdr({_ID_HEADER},1) table {WAIT_NAME} if {WILL_WAIT}"


def _remove_first_forwardfor(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that removes the first pass's ``option forwardfor`` header, which the second repeats."""
    line = proxy.find("option", "forwardfor")
    if line is None or "if-none" in line.words:
        return
    values = dict(pairwise(line.words))
    exception = f" !{{ src {values['except']} }}" if "except" in values else ""
    header = values.get("header", "X-Forwarded-For")
    yield f"http-request lua.gossip_remove_last_header {header} if {SECOND_PASS}{exception}"


def _skip_response_rules_in_one_pass(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that skip the operator's response rules in one of the passes.

    Those rules run in the first pass, unless they read the server, which only the second pass knows. An
    error page comes from the first pass, so that pass never skips the rules for an error.
    """
    for keyword in RESPONSE_RULES:
        if proxy.find(keyword) is not None:
            needs_server = rule_that_reads_server(proxy, keyword) is not None
            first_pass_without_error = f"{HAS_WAITED} !{{ var(txn.lb_error) -m found }}"
            skipped_pass = first_pass_without_error if needs_server else SECOND_PASS
            yield f"{keyword} allow if {skipped_pass}"  # ``allow`` skips all later rules
