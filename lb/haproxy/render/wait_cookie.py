"""The rules that carry a sticky cookie through both passes of `lb.haproxy.render.waiting`. No I/O.

The first pass sees only the backup server. So it strips the request's cookie, and expires the response's.
"""

import re
from collections.abc import Iterator

from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.wait_for_server import HAS_NO_SERVER, HAS_WAITED, LISTENER_SLOTS
from lb.haproxy.render.wait_blockers import cookie_name

_IS_CACHEABLE = (
    "{ status 200 203 204 206 300 301 404 405 410 414 501 } { res.hdr(cache-control) -m sub max public } "
    "!{ res.hdr(cache-control) private no-cache no-store max-age=0 } METH_GET"
)


def guard_backup_server(proxy: Proxy) -> Iterator[str]:
    """Yield the rule that keeps a client's cookie from naming the backup server."""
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
    if (line := proxy.find("cookie")) and "prefix" in line.words:
        before_value = f"^((.*; *)?{re.escape(cookie)}=)"
        yield rf"http-request replace-header Cookie '{before_value}(.*)' '\1{server}~\3' if {is_sticky}"
    elif cookie:
        is_missing = f"!{{ req.cook({cookie}) -m found }}"
        yield f"http-request add-header Cookie {cookie}={server} if {is_sticky} {is_missing}"


def keep_in_response(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that keep the sticky cookie which the second pass inserts, or does not insert."""
    cookie, name = proxy.find("cookie"), cookie_name(proxy)
    if cookie is None or "insert" not in cookie.words:
        return
    if not proxy.has_option("persist") and not proxy.find("force-persist"):
        # This prevents the expiry, unless ``connslots`` shows a draining server, which serves sticky clients.
        yield f"ignore-persist if {HAS_NO_SERVER} {{ connslots 0:{LISTENER_SLOTS + 1} }}"
    # Save the second pass's cookie, and put it in place of the expired cookie. Delete an empty result.
    last_header = "res.fhdr(set-cookie,-1)"
    is_sticky_cookie = f"{{ {last_header} -m beg -- '{name}=' }}"
    yield f"http-response set-var(txn.lb_cookie) {last_header} if {HAS_WAITED} {is_sticky_cookie}"
    is_expired = f"'^{re.escape(name)}=; Expires=.*'"
    yield f"http-after-response replace-header Set-Cookie {is_expired} %[var(txn.lb_cookie)] if {HAS_WAITED}"
    yield f"http-after-response del-header Set-Cookie if {HAS_WAITED} {{ res.fhdr(set-cookie,1) -m len 0 }}"
    if "preserve" not in cookie.words:
        # The operator's response rules never see a cookie that HAProxy inserts. So remove the cookie before
        # those rules, and add it afterwards: all ``http-response`` rules precede ``http-after-response``.
        has_cookie, add = "{ var(txn.lb_cookie) -m found }", "http-after-response add-header"
        yield f"http-response lua.gossip_remove_last_cookie if {has_cookie}"
        yield f"{add} Set-Cookie %[var(txn.lb_cookie)] if {has_cookie} !{is_sticky_cookie}"
        if "nocache" in cookie.words:
            yield f"{add} Cache-Control private if {has_cookie} {_IS_CACHEABLE}"
