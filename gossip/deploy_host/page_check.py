"""Loads a page with its redirects and assets, as visitors do, and judges it. This module does no I/O."""

from collections.abc import Generator
from typing import TYPE_CHECKING

from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy.page import Page, host_in, shown_path
from gossip.deploy.page_report import narrowest_prefixes
from gossip.deploy.skips import Skips
from gossip.deploy_host.http_response import Response
from gossip.deploy_host.redirects import (
    SCHEME_HEADER,
    Ending,
    LastHop,
    Requests,
    Responses,
    follow,
    host_of,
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


def check_page(
    page: Page, request: CheckRequest, response: Response, scope: CheckScope, skips: Skips
) -> PageCheck:
    """Fill in `page`, whose first `response` is 2xx or 3xx, and judge it."""
    last = yield from follow(request, response, skips)
    path = last.request.path
    if last.ending is Ending.SKIPPED:
        return ProbeResult(page=page._replace(skipped=last.skipped))
    if last.ending is Ending.LOOP:
        return _loop_failure(page, last)
    if last.response.failure or last.response.status >= 500:
        problem = f"redirects to {shown_path(path)}, which {last.response.outcome}"
        return _failure(page, problem, narrowest_prefixes([path]))
    if not last.response.is_success:  # another host may serve the page, or the page may need a login
        doubt = f"{page.subject} returns the redirect {response.status}, which proves little"
        return ProbeResult(warning=f"{doubt}: give --check a path that returns 200", page=page)
    page = page._replace(path=path, is_html=last.response.is_html)
    if scope is CheckScope.ASSETS and page.is_html:
        return (yield from _load_assets(page, last, skips))
    return ProbeResult(page=page)


def _failure(page: Page, problem: str, ignorable: tuple[str, ...]) -> ProbeResult:
    advice = "" if host_in(page.check) else " (--check http://HOST/PATH sends another)"
    return ProbeResult(f"{page.subject} {problem} for the Host {page.host}{advice}", ignorable=ignorable)


def _loop_failure(page: Page, last: LastHop) -> ProbeResult:
    problem = f"redirects in a loop at {shown_path(last.request.path)}"
    if scheme_of(last.request) == "https" and last.response.header("location").startswith("https:"):
        problem += f" (the application must trust {SCHEME_HEADER}, also from its own host)"
    # Ignoring any redirect ends the loop. A path that repeats is part of the loop, and "/" would ignore all.
    targets = last.paths[1:]
    repeated = max(targets, key=lambda path: (path != "/", targets.count(path)))
    return _failure(page, problem, narrowest_prefixes([repeated]))


def _load_assets(page: Page, document: LastHop, skips: Skips) -> PageCheck:
    from gossip.deploy_host.page_assets import find_links  # other checks need no HTML parser

    found, other_hosts = find_links(document.request, document.response.html)
    links, skipped = [], []
    for link in found:
        if reason := skips.reason(link.request.path, page.path if link.is_relative else None):
            skipped.append((link.request.path, reason))
        else:
            links.append(link)
    checked = links[:MAX_ASSETS]
    responses: list[Response] = []
    for start in range(0, len(checked), PARALLEL_ASSETS):
        responses += yield [link.request for link in checked[start : start + PARALLEL_ASSETS]]
    loaded, problems = [], {}
    for link, response in zip(checked, responses, strict=True):
        last = yield from follow(link.request, response, skips)
        if last.ending is Ending.OTHER_HOST:
            other_hosts += filter(None, [host_of(last.response.header("location"), last.request)])
        elif last.ending is Ending.SKIPPED:
            skipped += last.skipped
        elif problem := _asset_problem(link, last):
            problems[link.request.path] = problem
        else:
            loaded.append(link.request.path)
    for path, problem in problems.items():
        return _failure(
            page, f"needs {shown_path(path)}, which {problem}", narrowest_prefixes(problems, loaded)
        )
    page = page._replace(assets=len(loaded), other_hosts=tuple(other_hosts), skipped=tuple(skipped))
    return ProbeResult(warning=_limit_warning(page, len(links), document.response), page=page)


def _limit_warning(page: Page, links: int, response: Response) -> str:
    if links > MAX_ASSETS:
        return f"{page.subject} has more than {MAX_ASSETS} assets: only {MAX_ASSETS} were checked"
    if not response.is_complete:
        return f"{page.subject} was not read to its end, so some assets may be unchecked"
    return ""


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
