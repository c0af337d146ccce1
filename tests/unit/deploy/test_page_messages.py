"""What ``--check`` tells the operator about a page."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.deploy.page import Page
from gossip.deploy.page_report import MAX_EXACT_PREFIXES, coverage, narrowest_prefixes, no_asset_warnings
from gossip.deploy.skips import SkipReason, Skips
from tests.unit.deploy.virtual_host import VirtualHost

HTML = Page("/", "GET /", "shop", "/home?secret", is_html=True)
NOT_HTML = HTML._replace(is_html=False)
NOT_LOADED = Page("/", "GET /", "shop")
SKIPPED = (("/static/a?1", SkipReason.ROUTE), ("/static/b", SkipReason.ROUTE), ("/c", SkipReason.FLAG))


@pytest.mark.parametrize(
    ("page", "covered"),
    [
        (HTML, "/home and 0 files"),
        (NOT_HTML, "/home"),
        (NOT_LOADED._replace(check="/a/b"), "only the first status of /a/b"),
        (NOT_LOADED._replace(check="http://shop/a/b"), "only the first status of /a/b"),
        (
            HTML._replace(assets=1, skipped=SKIPPED),
            "/home and 1 file, but not 2 paths that the routes send to another backend, such as /static/a, "
            "nor 1 path that you have chosen to ignore, such as /c",
        ),
    ],
)
def test_check_claims_only_what_it_has_loaded(page, covered):
    assert coverage(page, needs_assets=True) == covered


@pytest.mark.parametrize(
    ("page", "reason"), [(HTML, "names no stylesheet or script"), (NOT_HTML, "is not an HTML page")]
)
def test_each_page_that_has_loaded_says_why_no_file_was_checked(page, reason):
    (warning,) = no_asset_warnings([page, NOT_LOADED])
    assert warning.startswith(f"GET / {reason}, so no file was checked")


@pytest.mark.parametrize("other", [HTML._replace(assets=1), HTML._replace(skipped=SKIPPED)])
def test_page_without_files_causes_no_warning_if_another_page_has_files(other):
    assert no_asset_warnings([HTML, other]) == []


def numbered(pattern, count=MAX_EXACT_PREFIXES + 1):
    return [pattern.format(n) for n in range(count)]


@pytest.mark.parametrize(
    ("failed", "loaded", "prefixes"),
    [
        (["/s/a.js?v=1", "/s/a.js?v=2"], [], ["/s/a.js"]),
        (numbered("/s/{}", MAX_EXACT_PREFIXES), [], numbered("/s/{}", MAX_EXACT_PREFIXES)),
        (numbered("/git/assets/{}/a.js"), [], ["/git/assets/"]),
        ([*numbered("/s/plugins/{}"), "/s/x/y.js"], ["/s/a.js"], ["/s/plugins/", "/s/x/y.js"]),
        (numbered("/s/{}"), ["/s/a.js"], numbered("/s/{}")),
        (numbered("/{}"), [], numbered("/{}")),
    ],
)
def test_a_few_paths_are_ignored_exactly_and_many_by_their_directory(failed, loaded, prefixes):
    assert list(narrowest_prefixes(failed, loaded)) == prefixes


PATHS = st.lists(st.sampled_from("abc"), min_size=1, max_size=3).map(lambda parts: f"/{'/'.join(parts)}.js")


@given(st.dictionaries(PATHS, st.booleans(), max_size=20))
def test_advised_prefixes_skip_every_failed_file_and_no_loaded_file(has_failed):
    failed = [path for path in has_failed if has_failed[path]]
    skips = Skips(narrowest_prefixes(failed, [path for path in has_failed if not has_failed[path]]))
    assert [path for path in has_failed if skips.reason(path)] == failed


def test_files_of_other_hosts_are_named_with_the_flag_that_would_check_them():
    page = HTML._replace(other_hosts=("cdn", "www", "www"))
    assert (
        coverage(page, needs_assets=True) == "/home and 0 files, but not 3 files of other hosts, such as www"
    )
    (warning,) = no_asset_warnings([page])
    assert warning.endswith("if that is your site, write --check http://www/")


def test_check_that_has_loaded_a_file_gives_no_warning():
    assert no_asset_warnings([HTML, HTML._replace(assets=1)]) == []


def test_deploy_prints_what_its_check_has_covered_and_left_out():
    class Host(VirtualHost):
        async def probe(self, *request):
            return (await super().probe(*request))._replace(page=HTML)

    host = Host()
    assert host.run(check=("/",), check_assets=True).exit_code == 0
    assert any("passed, covering /home and 0 files" in line for line in host.lines)
    assert any("names no stylesheet or script" in line for line in host.lines)
