"""Which kinds of release the documented flags stop, on three Django hosts with browsing visitors."""

import math
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import product
from threading import Event

import pytest

from tests.e2e.containers.visitors import Visitor, Visitors
from tests.support.load import HTTP_PORT
from tests.support.paths import APPLICATIONS, ROOT
from tests.support.site import RELEASE_SCRIPT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.haproxy, pytest.mark.timeout(400)]

FLAGS = "--check / --check-assets --soak 10s"
HOST = "shop.example.com"
MAX_SCANS = 10_000
ANY_HOST = '[lb]\nwait_for_server = "30s"\n[lb.routes]\n"*" = "web"\n[lb.backend.web]\n'
SITES = {
    "readme": f'{ANY_HOST}page_cookie = "server"',
    "tutorial": f'{ANY_HOST.replace("*", HOST)}page_cookie = "server"',
    "no-cookie": ANY_HOST,
    "static-backend": ANY_HOST.replace('"web"', '"web"\n"/static" = "static"'),
    "sticky": f'{ANY_HOST}sticky_cookie = "server"',
}


def long(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


class Shop:
    def __init__(self, site, kind, release="first", marker="none"):
        balancer = site.add_balancer(SITES[kind])
        self.address = balancer.address, HTTP_PORT
        for host in site.add_hosts(3, application=None):
            (host.folder / "release.sh").symlink_to(RELEASE_SCRIPT)
            (host.folder / "application.py").symlink_to(APPLICATIONS / "release_kinds.py")
            (host.folder / marker).touch()
            host.run("./release.sh", release)
        site.wait_until_idle()
        self.host = site.hosts[0]
        self._cookie = balancer.sticky_cookie_of(self.host.address) if kind == "sticky" else self.host.name

    def deploy(self, release, flags=FLAGS):
        return self.host.gossip("deploy", "--release", release, *flags.split(), "--", "./release.sh", release)

    def visitors(self, count=12):
        return Visitors(self.address, HOST, count=count)

    @contextmanager
    def client(self, path, *, is_pinned):
        """Request `path` again and again. A pinned client's cookie always names the deployed host."""
        client, stop = Visitor(self.address, HOST), Event()

        def scan():
            for _ in range(MAX_SCANS):
                client.cookies.store([f"server={self._cookie}"], math.inf)
                client.request(path, has_cookies=is_pinned)
                if stop.wait(0.03):
                    return

        with ThreadPoolExecutor() as pool:
            scanning = pool.submit(scan)
            try:
                yield
            finally:
                stop.set()
            scanning.result()


def assert_passed(done):
    """Return the 4xx of the new server."""
    assert done.returncode == 0, done.stderr
    return int(re.search(r"soak: (\d+) of \d+ responses in web were 4xx, against \d+ of", done.stderr)[1])


@pytest.mark.parametrize("page", ["README.md", "docs/tutorial.md"])
def test_documented_commands_have_these_flags(page):
    assert set(re.findall(r"--check .*--soak \w+", (ROOT / page).read_text())) == {FLAGS}


@pytest.mark.parametrize(
    ("kind", "release", "reason"),
    [
        ("readme", "missing-files", "needs /static/0.old.css, which returns 404"),
        long("tutorial", "missing-files", "needs /static/0.old.css, which returns 404"),
        long("readme", "redirect-loop", "redirects in a loop"),
        long("tutorial", "redirect-loop", "redirects in a loop"),
        long("tutorial", "wrong-hosts", f"400 for the Host {HOST}"),
    ],
)
def test_check_stops_a_release_before_any_visitor_and_the_rollback_passes(site, kind, release, reason):
    shop = Shop(site, kind)
    with shop.visitors() as visitors:
        assert shop.deploy(release, f"{FLAGS} --up-timeout 5s").returncode == 124

        def undrain():  # on a slow machine, Django may still have been loading during the deploy
            return shop.host.gossip("undrain", "--check=/", "--check-assets", "--up-timeout=1s").stderr

        eventually(lambda: reason in undrain(), what=undrain)
        assert_passed(shop.deploy("first", f"{FLAGS} --soak 1s"))
    assert (visitors.releases, visitors.failures, visitors.broken_pages) == ({"first"}, {}, 0)


BAD_PAGES = {
    "missing-files": "needs /static/0.old.css, which returns 404",
    "missing-script": "needs /static/site.old.js, which returns 404",
    "redirect-loop": "redirects in a loop",
    "wrong-hosts": f"400 for the Host {HOST}",
}


@pytest.mark.soak
@pytest.mark.parametrize(
    ("marker", "release"), list(product(["none", "forgotten-script", "deleted-first"], BAD_PAGES))
)
def test_fault_of_the_running_release_excuses_no_bad_release_and_no_retry(site, marker, release):
    shop = Shop(site, "tutorial", marker=marker)
    flags = "--check / --check-assets --check-ignore /old/counter.js --up-timeout 15s"
    for _ in range(2):
        done = shop.deploy(release, flags)
        assert (done.returncode, BAD_PAGES[release] in done.stderr) == (124, True), done.stderr
    assert shop.deploy("second", flags).returncode == 0


@pytest.mark.parametrize(
    ("release", "reason"),
    [("wrong-hosts", "the soak failed: .* 4xx"), long("crashing-workers", "the soak failed")],
)
def test_soak_stops_a_release_at_the_first_host(site, release, reason):
    shop = Shop(site, "readme")
    with shop.visitors() as visitors:
        done = shop.deploy(release)
        assert re.search(reason, done.stderr), done.stderr
        visitors.wait_for_pages(2)
    assert "passes only with the Host localhost" in done.stderr
    assert (done.returncode, visitors.latest_releases) == (124, {"first"})


@pytest.mark.soak
@pytest.mark.parametrize(
    ("kind", "release"),
    [("no-cookie", "wrong-hosts"), ("sticky", "wrong-hosts"), ("sticky", "lost-sessions")],
)
def test_ambiguous_4xx_pass_with_a_warning(site, kind, release):
    shop = Shop(site, kind)
    with shop.visitors(), shop.client("/", is_pinned=True):
        done = shop.deploy(release)
    assert_passed(done)
    assert re.search("warning: .* were 4xx", done.stderr), done.stderr


@pytest.mark.soak
@pytest.mark.parametrize("visitors", [30, 3, 1])
def test_renamed_files_pass_although_they_cause_4xx(site, visitors):
    shop = Shop(site, "no-cookie")
    with shop.visitors(visitors):
        assert assert_passed(shop.deploy("renamed-files")) > 0


@pytest.mark.soak
@pytest.mark.parametrize(("kind", "is_pinned"), [("readme", False), ("readme", True), ("sticky", True)])
def test_good_release_passes_during_a_scan(site, kind, is_pinned):
    shop = Shop(site, kind)
    with shop.visitors(), shop.client("/secrets.json", is_pinned=is_pinned):
        assert assert_passed(shop.deploy("second")) > 0


GOOD = ["renamed-files", "redirect", "login", "other-host", "other-backend", "cold-caches"]
UNNOTICED = ["rejected-posts", "slow-pages", "empty-pages"]


@pytest.mark.soak
@pytest.mark.parametrize("release", GOOD + UNNOTICED)
def test_good_release_passes_and_so_do_the_documented_limits(site, release):
    shop = Shop(site, "readme")
    with shop.visitors() as visitors:
        assert_passed(shop.deploy(release))
    assert release in visitors.releases


@pytest.mark.soak
def test_site_whose_login_is_on_another_backend_can_deploy_and_undrain_with_the_advised_flag(site):
    shop = Shop(site, "tutorial", "external-login")
    assert "add --check-ignore /auth/ " in shop.host.gossip("undrain", "--check=/", "--up-timeout=10s").stderr
    flags = "--check / --check-ignore /auth/"
    for done in (shop.deploy("external-login", flags), shop.host.gossip("undrain", *flags.split())):
        assert done.returncode == 0, done.stderr


@pytest.mark.soak
def test_django_needs_no_flag_if_another_backend_has_its_files(site):
    done = Shop(site, "static-backend").deploy("missing-files")
    assert (done.returncode, "5 paths that the routes send to another" in done.stderr) == (0, True), (
        done.stderr
    )


@pytest.mark.soak
def test_redirect_to_https_passes_if_django_trusts_the_proxy(site):
    done = Shop(site, "tutorial").deploy("https-only")
    assert_passed(done)
    assert "redirect" not in done.stderr
