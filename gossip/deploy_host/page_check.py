"""Loads a page as its visitor does: with its redirects and its assets. This module does no I/O."""

from collections.abc import Generator
from itertools import pairwise
from typing import TYPE_CHECKING

from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy.page import Asset, Page, RedirectFault, shown_path
from gossip.deploy_host.http_response import Response
from gossip.deploy_host.redirects import (
    MAX_REDIRECTS,
    SCHEME_HEADER,
    Ending,
    LastHop,
    Requests,
    Responses,
    follow,
    scheme_of,
)
from gossip.system.http_check import CheckRequest

if TYPE_CHECKING:
    from gossip.deploy_host.page_assets import Link

MAX_ASSETS = 100
PARALLEL_ASSETS = 4
"""Requests at a time. A browser sends six, but a small server's accept queue has room for only five."""

PageCheck = Generator[Requests, Responses, ProbeResult]
"""Yields requests, receives their responses, and returns the result."""


def check_page(page: Page, request: CheckRequest, response: Response, scope: CheckScope) -> PageCheck:
    """Fill in `page`, whose first `response` is 2xx or 3xx."""
    last = yield from follow(request, response)
    path = shown_path(last.request.path)
    if last.ending is Ending.LOOP:
        return _loop_result(page, request, last, scope)
    if last.response.failure or last.response.status >= 500:
        problem = f"redirects to {path}, which {last.response.outcome}"
        return ProbeResult(page=page._replace(fault=RedirectFault.ERROR, problem=problem))
    if not last.response.is_success:  # another host or another backend may serve the page
        doubt = f"{page.subject} returns the redirect {response.status}, which proves little"
        return ProbeResult(warning=f"{doubt}: give --check a path that returns 200", page=page)
    page = page._replace(path=last.request.path, is_html=last.response.is_html)
    if scope is CheckScope.ASSETS and page.is_html:
        return (yield from _load_assets(page, last))
    return ProbeResult(page=page)


def _loop_result(page: Page, first: CheckRequest, last: LastHop, scope: CheckScope) -> ProbeResult:
    fault, problem = _kind_of_loop(last), f"redirects in a loop at {shown_path(last.request.path)}"
    if fault is RedirectFault.HTTPS_LOOP:
        problem += f" (the application must trust {SCHEME_HEADER}, also from its own host)"
        # If another proxy terminates TLS, a good release may begin to rely on that proxy's own header.
        if scheme_of(first) == "http" and scope is not CheckScope.ASSETS:
            return ProbeResult(warning=f"{page.subject} {problem}", page=page)
    return ProbeResult(page=page._replace(fault=fault, problem=problem))


def _kind_of_loop(last: LastHop) -> RedirectFault:
    if scheme_of(last.request) == "https" and last.response.header("location").startswith("https:"):
        return RedirectFault.HTTPS_LOOP
    later_paths = last.paths[MAX_REDIRECTS // 2 :]  # the first redirects may have other reasons
    if later_paths and all(len(path) < len(following) for path, following in pairwise(later_paths)):
        return RedirectFault.GROWING_PATH
    if last.paths[-1] == last.paths[-2] != last.paths[0]:
        return RedirectFault.LOOP_AT_OTHER_PATH
    return RedirectFault.LOOP


def _load_assets(page: Page, document: LastHop) -> PageCheck:
    from gossip.deploy_host.page_assets import find_links  # other checks need no HTML parser

    links, other_hosts = find_links(document.request, document.response.html)
    assets = []
    checked = links[:MAX_ASSETS]
    responses: list[Response] = []
    for start in range(0, len(checked), PARALLEL_ASSETS):
        responses += yield [link.request for link in checked[start : start + PARALLEL_ASSETS]]
    for link, response in zip(checked, responses, strict=True):
        last = yield from follow(link.request, response)
        if last.ending is Ending.OTHER_HOST:
            other_hosts += filter(None, [last.other_host])
        else:
            assets.append(Asset(link.request.path, last.response.status, _asset_problem(link, last)))
    warning = ""
    if len(links) > MAX_ASSETS:
        warning = f"{page.subject} has {len(links)} assets: only {MAX_ASSETS} were checked"
    elif not document.response.is_complete:
        warning = f"{page.subject} was not read to its end, so some assets may be unchecked"
    return ProbeResult(
        warning=warning, page=page._replace(assets=tuple(assets), other_hosts=tuple(other_hosts))
    )


def _asset_problem(link: "Link", last: LastHop) -> str:
    response = last.response
    if last.ending is Ending.LOOP:
        return "redirects in a loop"
    if not response.is_success:
        return response.outcome
    # The content type is not enough: a generated script often has its framework's default type.
    if response.html.lstrip().startswith("<"):
        return f"returns an HTML page with status {response.status}"
    if not link.accepts(response):
        return f"browsers refuse with the content type {shown_path(response.media_type) or '(none)'}"
    return ""
