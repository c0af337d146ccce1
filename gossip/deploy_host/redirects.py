"""Follows redirects within one host name, with cookies, as a browser does. This module does no I/O.

Every request is for the checked server, in plain HTTP. The request for an ``https://`` URL has the header
that a load balancer adds after it has terminated TLS.
"""

import re
from collections.abc import Generator
from enum import Enum, auto
from typing import NamedTuple
from urllib.parse import quote, urljoin, urlsplit

from gossip.deploy_host.http_response import Response
from gossip.system.http_check import CheckRequest

MAX_REDIRECTS = 20
"""Redirects in a row. More count as a loop, as in a browser."""
MAX_COOKIES = 100
SCHEME_HEADER = "X-Forwarded-Proto"
_REDIRECTS = (301, 302, 303, 307, 308)
_DELETES_COOKIE = re.compile(r"(?i);\s*(max-age=(0\b|-)|expires=[^;]*\b1970\b)")


class Ending(Enum):
    """Why a chain of redirects has ended."""

    RESPONSE = auto()  # the last response is not a redirect
    OTHER_HOST = auto()
    LOOP = auto()


class LastHop(NamedTuple):
    """The end of a chain of redirects. `request` has the cookies that `response` has set."""

    ending: Ending
    request: CheckRequest
    response: Response


def follow(request: CheckRequest, response: Response) -> Generator[CheckRequest, Response, LastHop]:
    """Yield the request for each redirect, beginning with `response`, and receive its response."""
    sent = [_identity(request)]
    while True:
        request = _with_cookies(request, response)
        location = _escape(response.header("location").encode("latin-1"))
        if response.status not in _REDIRECTS or not location:
            return LastHop(Ending.RESPONSE, request, response)
        following = request_for(location, request)
        if following is None:
            return LastHop(Ending.OTHER_HOST, request, response)
        if _identity(following) in sent or len(sent) > MAX_REDIRECTS:
            return LastHop(Ending.LOOP, request, response)
        request = following
        sent.append(_identity(request))
        response = yield request


def request_for(link: str, page: CheckRequest, base: str = "") -> CheckRequest | None:
    """Return the request for a `link` of `page`, or None if the link is invalid or names another host.

    `base` is the URL of the page's base element.
    """
    try:
        url = urljoin(urljoin(_url(page), base), link)
        target = urlsplit(url)
        if target.scheme not in ("http", "https") or _host(url) != _host(_url(page)):
            return None
    except ValueError:
        return None
    headers = {} if target.scheme == scheme_of(page) else {SCHEME_HEADER: target.scheme}
    path = f"{target.path}?{target.query}".encode(errors="replace")
    return page.derive(_escape(path), headers)


def scheme_of(request: CheckRequest) -> str:
    """Return the scheme that `request` claims its client has used."""
    return "https" if request.headers.get(SCHEME_HEADER, "").lower() == "https" else "http"


def _url(request: CheckRequest) -> str:
    return f"{scheme_of(request)}://{request.headers['Host']}{request.path}"


def _host(url: str) -> tuple[str | None, int | None]:
    parts = urlsplit(url)
    return parts.hostname, None if parts.port in (80, 443) else parts.port


def _escape(url: bytes) -> str:
    return quote(url, safe="!#$%&'()*+,/:;=?@[]|")


def _identity(request: CheckRequest) -> tuple[str, str]:
    """Return what decides the response. A repeated URL with a new cookie may be a test for cookies."""
    return _url(request), request.headers.get("Cookie", "")


def _with_cookies(request: CheckRequest, response: Response) -> CheckRequest:
    """Add the cookies of `response`, whatever their scope: the check's host and scheme may be substitutes."""
    pairs = request.headers.get("Cookie", "").split("; ")
    cookies = {pair.partition("=")[0]: pair for pair in pairs if pair}
    for line in (value for name, value in response.headers if name == "set-cookie"):
        pair = line.partition(";")[0].strip()
        name = pair.partition("=")[0]
        if _DELETES_COOKIE.search(line):
            cookies.pop(name, None)
        else:
            cookies[name] = pair
    derived = request.derive(request.path, {"Cookie": "; ".join([*cookies.values()][-MAX_COOKIES:])})
    if not cookies:
        del derived.headers["Cookie"]
    return derived
