"""What visitors see while the README's commands deploy a Django shop in read-only containers."""

import os
import signal
from collections.abc import Iterator
from itertools import groupby

import pytest

from tests.e2e.containers.engine import EngineError
from tests.e2e.containers.readme_site import (
    COMPOSE_PAGE,
    Shop,
    apply_diff,
    build_django,
    write_django_shop,
)
from tests.e2e.containers.site import names
from tests.e2e.https.manual import blocks
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

(RELOAD,) = blocks(COMPOSE_PAGE, "Reload the settings")
INSTANT_500 = """ENTRYPOINT ["gossip", "run", "--", "perl", "-MIO::Socket", "-e", \\
"$SIG{PIPE} = 'IGNORE'; $s = IO::Socket::INET->new(Listen => 99, LocalPort => 8000); \\
while ($c = $s->accept) { sysread $c, $_, 9999; print $c qq(HTTP/1.0 500 X\\n\\n); close $c }"]
"""


@pytest.fixture(scope="module", params=[1, pytest.param(3, marks=pytest.mark.soak)], ids=["one", "three"])
def shop(request, new_site, images, compose_v2, tmp_path_factory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("home") / "shop"
    write_django_shop(folder, build_django(images))
    with new_site() as site:
        site.use_plugin(compose_v2)
        made = Shop(site, images, folder)
        made.edit("compose.yaml", "build: .\n", "build: .\n    read_only: true\n")
        made.start(request.param)
        yield made


@pytest.fixture
def cookie(request, shop) -> Iterator[None]:
    """Give the site the key in the test's parameter, instead of the README's `page_cookie`."""
    shop.edit("lb/lb.toml", "page_cookie", request.param)
    shop.type(RELOAD)
    yield
    shop.edit("lb/lb.toml", request.param, "page_cookie")
    shop.type(RELOAD)


@pytest.mark.parametrize("release", ["warm-up", *(pytest.param(r, marks=pytest.mark.soak) for r in "21")])
def test_good_release_or_rollback_fails_no_request_and_breaks_no_page(shop, show, release):
    shop.build(release)
    with shop.visitors() as visitors:
        shop.update()
    show(f"{release}: {visitors}")
    assert (visitors.failures, visitors.broken_pages) == ({}, 0)
    assert visitors.latest_releases == {release}
    updated = names(shop.site)
    shop.type("docker compose up -d")
    assert names(shop.site) == updated


@pytest.mark.parametrize("cookie", ["sticky_cookie"], indirect=True)
@pytest.mark.usefixtures("cookie")
def test_sticky_visitor_moves_only_when_its_container_is_replaced(shop, show):
    old = names(shop.site)
    shop.build("2")
    with shop.visitors() as visitors:
        shop.update("--soak 2s")
    show(f"sticky: {visitors}")
    assert (visitors.failures, visitors.latest_releases) == ({}, {"2"})
    for visitor in visitors.all:
        *left, _ = (name for name, _ in groupby(visit.page.container for visit in visitor.visits))
        assert sorted(left) == sorted(old.intersection(left))
        assert sum(visit.is_broken for visit in visitor.visits) <= len(left)


@pytest.mark.parametrize(
    "lines", [pytest.param("", marks=pytest.mark.soak), INSTANT_500], ids=["django", "instant"]
)
def test_release_that_fails_its_check_gets_no_request(shop, show, lines):
    old = names(shop.site)
    shop.append("Dockerfile", lines)
    shop.build("bad-page")
    shop.edit("Dockerfile", lines, "")
    with shop.visitors(uses_cdn=True) as visitors, pytest.raises(EngineError, match="not ready"):
        shop.update("--wait 12s")
    show(f"failing check: {visitors}")
    assert (visitors.failures, visitors.broken_pages) == ({}, 0)
    assert "bad-page" not in visitors.releases
    assert names(shop.site) == old


@pytest.mark.soak
@pytest.mark.parametrize(
    ("release", "lines", "reason"),
    [
        ("redirect-loop", "", "redirects in a loop"),
        ("missing-files", "RUN rm staticfiles/*.js\n", r"needs /static/site.\w+.js, which returns 404"),
        ("wrong-hosts", "", "the soak failed: .* were 4xx"),
    ],
    ids=["loop", "files", "hosts"],
)
def test_release_that_is_unusable_without_any_5xx_stops_at_its_first_container(shop, release, lines, reason):
    old = names(shop.site)
    shop.append("Dockerfile", lines)
    shop.build(release)
    shop.edit("Dockerfile", lines, "")
    with shop.visitors(host="shop.example.com") as visitors, pytest.raises(EngineError, match=reason):
        shop.update("--wait 20s")
    assert (release in visitors.releases) is ("soak" in reason)
    assert names(shop.site) == old


@pytest.mark.parametrize("cookie", ["page_cookie", "sticky_cookie"], indirect=True)
@pytest.mark.usefixtures("cookie")
def test_release_that_fails_only_returning_visitors_stops_beside_an_old_container(shop, show):
    old = names(shop.site)
    shop.build("bad-basket")
    with shop.visitors() as visitors, pytest.raises(EngineError, match="the soak failed"):
        shop.update()
    kept = names(shop.site) & old
    show(f"bad basket: {visitors}, {len(kept)} of {len(old)} old containers left")
    assert kept
    assert set(visitors.failures) == {"basket 500"}
    if kept == old:
        assert "bad-basket" not in visitors.latest_releases
    else:
        shop.build("1")
        shop.update("--soak 0s")


@pytest.mark.parametrize(
    "line",
    [
        "soak: comparing",
        *(
            pytest.param(each, marks=pytest.mark.soak)
            for each in ("", "checking the new", "removing the old")
        ),
    ],
    ids=["soak", "creation", "check", "removal"],
)
def test_site_serves_after_update_is_killed_and_the_next_update_succeeds(shop, show, line):
    old = names(shop.site)
    shop.build("1")
    with shop.visitors() as visitors:
        with shop.spawn(shop.update_command) as update:
            if line:
                assert any(line in shown for shown in update.stderr)
            else:
                eventually(lambda: set(shop.type("docker compose ps -aq web | cut -c -12").split()) - old)
            os.killpg(update.pid, signal.SIGKILL)
        visitors.wait_for_pages(2)
        shop.update("--soak 0s")
    show(f"killed at {line!r}: {visitors}")
    assert not visitors.failures
    assert names(shop.site).isdisjoint(old)
    containers = shop.type("docker compose ps -a --format '{{.Name}}' web").split()
    assert [name.count(".") for name in containers] == [0] * len(old)


def test_no_page_breaks_with_the_recipe_for_static_files(shop, show):
    dockerfile, override, publish, route = blocks(COMPOSE_PAGE, "Serve the static files of all releases")
    publish = publish.replace("shop:1", f"{shop.site.name}-web")  # the README's site has no tags
    shop.append("static.Dockerfile", dockerfile)
    shop.append("compose.override.yaml", override)
    shop.build("1")
    shop.type(publish)
    with shop.visitors(count=9) as visitors, shop.visitors(count=9, uses_cdn=True) as without_cookies:
        apply_diff(shop.folder / "lb/lb.toml", route)
        shop.type(RELOAD)
        shop.build("3")
        shop.type(publish + shop.update_command)
    show(f"static files: {visitors}; without cookies: {without_cookies}")
    for each in (visitors, without_cookies):
        assert (each.failures, each.broken_pages, each.latest_releases) == ({}, 0, {"3"})
