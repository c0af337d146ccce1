"""The rules that carry a sticky cookie through both passes of `lb.haproxy.render.waiting`. No I/O.

HAProxy's ``cookie`` line damages the cookie in the first pass, and these rules undo that damage:

- HAProxy removes the server's name from the request, although the second pass needs that name.
- HAProxy expires the cookie in the response, because the backup server has no cookie value.
"""

import re
from collections.abc import Iterator

from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.wait_for_server import HAS_NO_SERVER, HAS_WAITED, NO_SERVER_DRAINS
from lb.haproxy.render.wait_blockers import cookie_name

_LAST_COOKIE = "res.fhdr(set-cookie,-1)"  # HAProxy inserts its cookie after the application's cookies
_SAVED_COOKIE = "%[var(txn.lb_cookie)]"  # the first pass's copy of the cookie from the second pass
_HAS_SAVED_COOKIE = "{ var(txn.lb_cookie) -m found }"
_IS_CACHEABLE = (
    "{ status 200 203 204 206 300 301 404 405 410 414 501 } { res.hdr(cache-control) -m sub max public } "
    "!{ res.hdr(cache-control) private no-cache no-store max-age=0 } METH_GET"
)


def guard_backup_server(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that keeps a client from choosing the backup server with a cookie."""
    cookie = cookie_name(proxy)
    if proxy.find("use-server", f"%[req.cook({cookie})]"):
        is_named = f"{{ req.cook({cookie}) -m str {WAIT_NAME} }}"
        yield rf"http-request replace-header Cookie '(.*?){WAIT_NAME}.*' '\1-' if {is_named}"


def named_server(proxy: Proxy) -> str:
    """Return the expression for the server in the request's cookie. A cookie's prefix ends at a tilde."""
    cookie = cookie_name(proxy)
    return f"%[req.cook({cookie}),field(1,~),bytes(0,200)]" if cookie else ""


def restore_in_request(proxy: Proxy, is_backend: str) -> Iterator[str]:
    """Yield the listener's rule that restores what the first pass has removed from the sticky cookie."""
    cookie, server = cookie_name(proxy), "%[var(txn.lb_sticky)]"  # the script's copy of `named_server`
    is_sticky = f"{is_backend} {{ var(txn.lb_sticky) -m found }}"
    if (line := proxy.find("cookie")) and "prefix" in line.words:  # the value was "server~session"
        before_value = f"^((.*; *)?{re.escape(cookie)}=)"
        yield rf"http-request replace-header Cookie '{before_value}(.*)' '\1{server}~\3' if {is_sticky}"
    elif cookie:  # with ``indirect``, the first pass has removed the whole cookie
        is_missing = f"!{{ req.cook({cookie}) -m found }}"
        yield f"http-request add-header Cookie {cookie}={server} if {is_sticky} {is_missing}"


def keep_in_response(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that give the client the second pass's sticky cookie, if any."""
    line, name = proxy.find("cookie"), cookie_name(proxy)
    if line is None or "insert" not in line.words:
        return
    if not proxy.has_option("persist") and not proxy.find("force-persist"):
        # Ignore the cookie so that HAProxy does not expire it, unless a draining server still needs it.
        yield f"ignore-persist if {HAS_NO_SERVER} {NO_SERVER_DRAINS}"
    is_sticky_cookie = f"{{ {_LAST_COOKIE} -m beg -- '{name}=' }}"
    yield f"http-response set-var(txn.lb_cookie) {_LAST_COOKIE} if {HAS_WAITED} {is_sticky_cookie}"
    yield from _undo_expiry(name)
    if "preserve" not in line.words:  # with ``preserve``, the cookie may be the application's own
        yield from _insert_again(is_sticky_cookie, has_nocache="nocache" in line.words)


def _insert_again(is_sticky_cookie: str, *, has_nocache: bool) -> Iterator[str]:
    """Yield the rules that hide the cookie from the operator's ``http-response`` rules, as without a wait.

    The ``http-after-response`` rules run later. They add the cookie, unless `_undo_expiry` has done so.
    """
    add_header = "http-after-response add-header"
    yield f"http-response lua.gossip_remove_last_cookie if {_HAS_SAVED_COOKIE}"
    yield f"{add_header} Set-Cookie {_SAVED_COOKIE} if {_HAS_SAVED_COOKIE} !{is_sticky_cookie}"
    if has_nocache:
        yield f"{add_header} Cache-Control private if {_HAS_SAVED_COOKIE} {_IS_CACHEABLE}"


def _undo_expiry(name: str) -> Iterator[str]:
    """Yield the rules that replace an expired cookie with the saved cookie.

    Without a saved cookie, the header becomes empty. That header is deleted only if no other cookie precedes
    it, because ``del-header`` deletes all cookies.
    """
    expired = f"'^{re.escape(name)}=; Expires=.*'"
    yield f"http-after-response replace-header Set-Cookie {expired} {_SAVED_COOKIE} if {HAS_WAITED}"
    yield f"http-after-response del-header Set-Cookie if {HAS_WAITED} {{ res.fhdr(set-cookie,1) -m len 0 }}"
