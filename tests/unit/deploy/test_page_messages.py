"""What ``--check`` tells the operator about a page."""

import pytest

from gossip.deploy.page import Asset, Page, RedirectFault
from gossip.deploy.page_rules import coverage, judge, no_asset_warnings
from gossip.drain.baselines import NO_BASELINE

HTML = Page("/", "GET /", "shop", "/home?secret", is_html=True)
NOT_HTML = HTML._replace(is_html=False)
LOOP = Page("/", "GET /", "shop", fault=RedirectFault.LOOP, problem="redirects in a loop")
MISSING_FILE = HTML._replace(assets=(Asset("/a.css", 404, "returns 404"),))


@pytest.mark.parametrize(
    ("page", "problem"),
    [(LOOP, "GET / redirects in a loop"), (MISSING_FILE, "GET / needs /a.css, which returns 404")],
)
@pytest.mark.parametrize(
    ("check", "advice"), [("/", " (--check http://HOST/PATH sends another)"), ("http://shop/", "")]
)
def test_failure_names_the_host_and_says_how_to_replace_a_guessed_host(page, problem, check, advice):
    judgement = judge(page._replace(check=check), NO_BASELINE, needs_assets=True)
    assert judgement.problem == f"{problem} for the Host shop{advice}"


def test_https_loop_only_warns_if_nothing_is_known_about_the_previous_release():
    judgement = judge(LOOP._replace(fault=RedirectFault.HTTPS_LOOP), NO_BASELINE, needs_assets=False)
    assert not judgement.problem
    assert "which visitors may not meet" in judgement.warning


@pytest.mark.parametrize(
    ("page", "covered"),
    [
        (HTML, "/home and 0 files"),
        (NOT_HTML, "/home"),
        (LOOP._replace(check="/a/b"), "only the first status of /a/b"),
        (LOOP._replace(check="http://shop/a/b"), "only the first status of /a/b"),
    ],
)
def test_check_claims_only_what_it_has_loaded(page, covered):
    assert coverage(page, needs_assets=True) == covered


@pytest.mark.parametrize(
    ("page", "reason"), [(HTML, "names no stylesheet or script"), (NOT_HTML, "is not an HTML page")]
)
def test_each_page_that_has_loaded_says_why_no_file_was_checked(page, reason):
    (warning,) = no_asset_warnings([page, LOOP])
    assert warning.startswith(f"GET / {reason}, so no file was checked")
