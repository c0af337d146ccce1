"""Judges a page as its visitor gets it: after its redirects, and with its assets. This module does no I/O."""

from collections.abc import Generator

from gossip.deploy.host import REDIRECT_LOOP, CheckScope, ProbeResult
from gossip.deploy_host.http_response import Response
from gossip.deploy_host.redirects import SCHEME_HEADER, Ending, LastHop, follow, request_for, scheme_of
from gossip.system.http_check import CheckRequest
from gossip.text.phrases import shortened

MAX_ASSETS = 100
MAX_SHOWN_PATH = 200

PageCheck = Generator[CheckRequest, Response, ProbeResult]
"""Yields each request, receives its response, and returns the result."""


def check_page(subject: str, request: CheckRequest, response: Response, scope: CheckScope) -> PageCheck:
    """Judge the page whose first `response` is 2xx or 3xx. Each message begins with `subject`."""
    last = yield from follow(request, response)
    path, status = shown_path(last.request), last.response.status
    if last.ending is Ending.LOOP:
        loop = f"{subject} {REDIRECT_LOOP} at {path}{_loop_advice(last)}"
        return ProbeResult(warning=loop) if _is_loop_tolerated(request, last, scope) else ProbeResult(loop)
    if status >= 500:
        return ProbeResult(f"{subject} redirects to {path}, which returns {status}")
    if not last.response.is_success:  # another host or another backend may serve the page
        doubt = f"{subject} returns the redirect {response.status}, which proves little"
        return ProbeResult(warning=f"{doubt}: give --check a path that returns 200")
    if scope is CheckScope.ASSETS and last.response.is_html:
        return (yield from _check_assets(subject, last))
    return ProbeResult()


def shown_path(request: CheckRequest) -> str:
    """Return the path for a message. The query may hold a secret, or change with each attempt."""
    return shortened(request.path.partition("?")[0], MAX_SHOWN_PATH)


def _is_loop_tolerated(first: CheckRequest, last: LastHop, scope: CheckScope) -> bool:
    """Return whether visitors may get the page, although the check's `first` request has led to a loop."""
    if scope is CheckScope.ASSETS:  # the assets cannot be checked without the page
        return False
    if _repeats_https_redirect(last) and scheme_of(first) == "http":
        return True  # the site's own proxy may announce HTTPS with another header
    if scope is CheckScope.AMBIGUOUS_LOOPS:
        return False
    if _repeats_https_redirect(last):
        return True  # the application may trust the header only from the load balancers
    # The application may redirect every path to a login page that another backend serves.
    following = request_for(last.response.header("location"), last.request)
    redirects_to_itself = following is not None and shown_path(following) == shown_path(last.request)
    return redirects_to_itself and shown_path(last.request) != shown_path(first)


def _repeats_https_redirect(last: LastHop) -> bool:
    return scheme_of(last.request) == "https" and last.response.header("location").startswith("https:")


def _loop_advice(last: LastHop) -> str:
    if _repeats_https_redirect(last):
        return f" (the application must trust {SCHEME_HEADER}, also from its own host)"
    return ""


def _check_assets(subject: str, page: LastHop) -> PageCheck:
    from gossip.deploy_host.page_assets import asset_requests  # other checks need no HTML parser

    requests = asset_requests(page.request, page.response.html)
    for request in requests[:MAX_ASSETS]:
        response = yield request
        last = yield from follow(request, response)
        if problem := _asset_problem(last):
            return ProbeResult(f"{subject} needs {shown_path(request)}, which {problem}")
    if len(requests) > MAX_ASSETS:
        return ProbeResult(warning=f"{subject} has {len(requests)} assets: only {MAX_ASSETS} were checked")
    if not page.response.is_complete:
        return ProbeResult(warning=f"{subject} was not read to its end, so some assets may be unchecked")
    return ProbeResult()


def _asset_problem(last: LastHop) -> str:
    if last.ending is Ending.OTHER_HOST:
        return ""
    if last.ending is Ending.LOOP:
        return "redirects in a loop"
    if not last.response.is_success:
        return f"returns {last.response.status}"
    # The content type is not enough: a generated script often has its framework's default type.
    if last.response.html.lstrip().startswith("<"):
        return f"returns an HTML page with status {last.response.status}"
    return ""
