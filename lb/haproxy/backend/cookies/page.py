"""The lines of `page_cookie`, which sends the files of a page to the server that made the page. No I/O.

1. A request that accepts HTML is a *page*. It is balanced, and gets a cookie that names its server.
2. Other GET and HEAD requests follow that cookie, and never set it. A script's POST is balanced, because it
   may be slow: if it followed the cookie to a stopping server, little of `leave_timeout` would be left.
3. A page shortly after a balanced page follows the cookie too. Otherwise an iframe or a second tab would
   move the cookie while the first page is still loading. A second cookie marks that time.

`lb.policy.page_drains` decides how long the cookie reaches a drained server.

A request that waits passes its backend twice (`lb.haproxy.backend.waiting`). These lines run in both passes,
so the second pass needs no variable of the first.
"""

from collections.abc import Iterator

from lb.haproxy.config.parser import WAIT_NAME

COOKIE_SECONDS = 30
LOADING_SECONDS = 2
"""Seconds after a balanced page in which further pages follow the cookie."""
SERVER = "var(txn.lb_page_server)"
FOLLOWS_NO_COOKIE = "var(txn.lb_page_server,+) -m str +"
"""An ACL cannot negate, so this test gives the unset variable a default that is not a server's name."""
SERVER_RULE = f"use-server %[{SERVER}] if {{ {SERVER} -m found }}"
_ATTRIBUTES = "Path=/; HttpOnly; SameSite=Lax%[var(txn.lb_page_secure)]"


def rules(cookie: str) -> Iterator[str]:
    """Yield the rules that read and set `cookie`. They must precede the lines of `wait_for_server`."""
    marker = f"{cookie}.loading"
    is_page, is_balanced = "{ var(txn.lb_page) -m found }", "{ var(txn.lb_page_balanced) -m found }"
    yield "# page_cookie: pages are balanced, and other GETs go to the server of the client's last page."
    yield f"# So during a deploy, a page and its files of the next {COOKIE_SECONDS} s share a release."
    yield "http-request set-var(txn.lb_page) int(1) if { req.fhdr(accept) -i -m sub text/html }"
    yield f"# An iframe, or a page within {LOADING_SECONDS} s of a balanced page, follows the cookie too."
    # An iframe can also load after the marker has expired. Browsers identify iframes only over HTTPS.
    is_loading, is_iframe = f"{{ req.cook({marker}) -m found }}", "{ req.hdr(sec-fetch-dest) iframe }"
    yield f"http-request set-var(txn.lb_page_balanced) int(1) if {is_page} !{is_loading} !{is_iframe}"
    follows = f"{{ method GET HEAD }} !{is_balanced} || {is_page} !{is_balanced}"
    yield f"http-request set-var(txn.lb_page_server) req.cook({cookie}) if {follows}"
    yield "# A cookie must not choose the hidden server of wait_for_server, by its name or by its ID."
    names_listener = f"{{ var(txn.lb_page_server) -m beg {WAIT_NAME} '#' }}"
    yield f"http-request unset-var(txn.lb_page_server) if {names_listener}"
    yield "# A page's response names its server in the cookie, and marks the time in which the page loads."
    is_https_page = f"{is_page} {{ ssl_fc }} || {is_page} {{ req.hdr(x-forwarded-proto) -i https }}"
    yield f"http-request set-var-fmt(txn.lb_page_secure) '; Secure' if {is_https_page}"
    add, is_from_server = "http-response add-header Set-Cookie", f"!{{ srv_name -m str {WAIT_NAME} }}"
    yield f"{add} '{cookie}=%s; Max-Age={COOKIE_SECONDS}; {_ATTRIBUTES}' if {is_page} {is_from_server}"
    yield f"{add} '{marker}=1; Max-Age={LOADING_SECONDS}; {_ATTRIBUTES}' if {is_balanced} {is_from_server}"
