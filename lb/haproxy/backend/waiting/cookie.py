"""The rules that carry a sticky cookie through both passes of a waiting request.

HAProxy's ``cookie`` line damages the cookie in the first pass, and these rules undo that damage. In the
request, HAProxy removes the server's name, so `named_server` saves it and `restore_in_request` puts it back.

In the response, HAProxy expires the cookie, because the backup server has no cookie value. Suppose that the
application sets A, and the second pass inserts SRV=b. The first pass then has these Set-Cookie headers:

    step                                                    headers         variable lb_cookie
    1. the listener responds                                A, SRV=b
    2. `keep_in_response` saves the last header             A, SRV=b        SRV=b
    3. `_insert_again` removes that header                  A               SRV=b
    4. the operator's http-response rules run               A               SRV=b
    5. HAProxy expires the cookie, unless ignore-persist    A, SRV=; Expires=...
    6. `_undo_expiry` replaces the expired cookie           A, SRV=b
    7. `_insert_again` adds the cookie if step 5 did not    A, SRV=b

Steps 2 and 3 are ``http-response`` rules. Steps 6 and 7 are ``http-after-response`` rules, which run later.
"""

import re
from collections.abc import Iterator

from lb.haproxy.backend.cookies.sticky import cookie_name, has_keyword
from lb.haproxy.backend.waiting.script import HAS_WAITED, NO_SERVER_DRAINS, NO_USABLE_SERVER
from lb.haproxy.config.proxy import Proxy

_LAST_COOKIE = "res.fhdr(set-cookie,-1)"  # the last whole header; HAProxy's follows the application's
_SAVED_COOKIE = "%[var(txn.lb_cookie)]"
_HAS_SAVED_COOKIE = "{ var(txn.lb_cookie) -m found }"
_IS_CACHEABLE = (
    "{ status 200 203 204 206 300 301 404 405 410 414 501 } { res.hdr(cache-control) -m sub max public } "
    "!{ res.hdr(cache-control) private no-cache no-store max-age=0 } METH_GET"
)
"""Imitates ``nocache``: a status that caches may store, with "public", "max-age" or "s-maxage"."""


def named_server(proxy: Proxy) -> str:
    """Return the expression for the server in the request's cookie, or "" without a sticky cookie."""
    cookie = cookie_name(proxy)
    # With ``prefix``, the server's name ends at a tilde. The limit of 200 bytes bounds a client's long value.
    return f"%[req.cook({cookie}),field(1,~),bytes(0,200)]" if cookie else ""


def restore_in_request(proxy: Proxy, is_backend: str) -> Iterator[str]:
    """Yield the listener's rule that restores what the first pass has removed from the sticky cookie."""
    cookie, server = cookie_name(proxy), "%[var(txn.lb_sticky)]"  # the script's copy of `named_server`
    is_sticky = f"{is_backend} {{ var(txn.lb_sticky) -m found }}"
    if has_keyword(proxy, "prefix"):  # the value was "server~session"
        before_value = f"^((.*; *)?{re.escape(cookie)}=)"  # group 1 ends at "NAME=", and group 3 follows
        yield rf"http-request replace-header Cookie '{before_value}(.*)' '\1{server}~\3' if {is_sticky}"
    elif cookie:  # with ``indirect``, the first pass has removed the whole cookie
        is_missing = f"!{{ req.cook({cookie}) -m found }}"
        yield f"http-request add-header Cookie {cookie}={server} if {is_sticky} {is_missing}"


def keep_in_response(proxy: Proxy) -> Iterator[str]:
    """Yield the rules that give the client the second pass's sticky cookie, if any."""
    if not has_keyword(proxy, "insert"):
        return
    name = cookie_name(proxy)
    if not proxy.pins_requests:
        # Ignore the cookie so that HAProxy does not expire it, unless a draining server still needs it.
        yield f"ignore-persist if {NO_USABLE_SERVER} {{ {NO_SERVER_DRAINS} }}"
    is_sticky_cookie = f"{{ {_LAST_COOKIE} -m beg -- '{name}=' }}"  # after --, a name may start with a dash
    yield f"http-response set-var(txn.lb_cookie) {_LAST_COOKIE} if {HAS_WAITED} {is_sticky_cookie}"
    yield from _undo_expiry(name)
    if not has_keyword(proxy, "preserve"):  # with ``preserve``, the cookie may be the application's own
        yield from _insert_again(is_sticky_cookie, has_nocache=has_keyword(proxy, "nocache"))


def _insert_again(is_sticky_cookie: str, *, has_nocache: bool) -> Iterator[str]:
    """Yield steps 3 and 7, which hide the cookie from the operator's rules, as without a wait."""
    add_header = "http-after-response add-header"
    yield f"http-response lua.gossip_remove_last_cookie if {_HAS_SAVED_COOKIE}"
    yield f"{add_header} Set-Cookie {_SAVED_COOKIE} if {_HAS_SAVED_COOKIE} !{is_sticky_cookie}"
    if has_nocache:
        yield f"{add_header} Cache-Control private if {_HAS_SAVED_COOKIE} {_IS_CACHEABLE}"


def _undo_expiry(name: str) -> Iterator[str]:
    """Yield step 6, which replaces an expired cookie with the saved cookie.

    Without a saved cookie, the header becomes empty. ``del-header`` deletes all cookies, so it runs only if
    the first header is the empty one (``len 0``), which means that the application has set no cookie.
    """
    expired = f"'^{re.escape(name)}=; Expires=.*'"
    yield f"http-after-response replace-header Set-Cookie {expired} {_SAVED_COOKIE} if {HAS_WAITED}"
    yield f"http-after-response del-header Set-Cookie if {HAS_WAITED} {{ res.fhdr(set-cookie,1) -m len 0 }}"
