"""In Chromium, an update of the README's site and its rollback break no page.

The shop's gallery has a stylesheet, a font, an iframe with its own files, and a lazily imported script.
"""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePath
from random import Random

import pytest

from tests.e2e.containers.readme_site import Shop, build_django, write_django_shop
from tests.e2e.containers.visitors import MAX_FILE_DELAY, READING_SECONDS

playwright = pytest.importorskip("playwright.sync_api", reason="PLAYWRIGHT IS NOT INSTALLED: make page-peers")
pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    pytest.mark.needs("chromium"),
    pytest.mark.timeout(900),
    pytest.mark.filterwarnings("ignore"),  # those of Playwright's own event loop
]

HOST = "localhost"
"""For this name, as over HTTPS, Chromium identifies an iframe's request with Sec-Fetch-Dest."""
WHOLE_PAGE = dict.fromkeys(
    ("gallery", "gallery.css", "shop.woff2", "lazy.js", "iframe", "site.css", "site.js"), 200
)
LOAD_THE_REST = """async delay => {
    await new Promise(resolve => setTimeout(resolve, delay - performance.now()));
    await Promise.allSettled([showMore(), document.fonts.load("1em shop")]);
}"""


class Tab:
    """A browser tab without a cache, which would hide a missing file."""

    def __init__(self, browser):
        self.page = browser.new_page()
        self.rng = Random(0)
        self.releases, self.statuses, self.log, self.broken = [], {}, [], []
        session = self.page.context.new_cdp_session(self.page)
        session.send("Network.enable")
        session.send("Network.setCacheDisabled", {"cacheDisabled": True})
        self.page.on("response", self._record)

    def _record(self, response):
        path = PurePath(response.url)
        name = "iframe" if response.url.endswith("/") else path.name.partition(".")[0] + path.suffix
        self.statuses[name] = response.status
        container = response.headers.get("x-container")
        self.log.append(f"{time.time():.2f} {name}: {response.status} from {container}")

    def visit(self):
        self.statuses, self.log = {}, []
        self.releases.append(self.page.goto(f"http://{HOST}/gallery").headers["x-release"])
        self.page.evaluate(LOAD_THE_REST, 1000 * self.rng.uniform(0, MAX_FILE_DELAY))
        self.page.wait_for_timeout(1000 * self.rng.uniform(*READING_SECONDS))
        if self.statuses != WHOLE_PAGE:
            self.broken.append(", ".join(self.log))


@pytest.fixture(params=[1, 3], ids=["one", "three"])
def shop(request, new_site, images, compose_v2, tmp_path):
    write_django_shop(tmp_path / "shop", build_django(images))
    with new_site() as site:
        site.use_plugin(compose_v2)
        made = Shop(site, images, tmp_path / "shop")
        made.start(request.param)
        yield made


@pytest.fixture
def tab(shop):
    address, port = shop.site.address()
    only_the_site = [
        f"--host-resolver-rules=MAP {HOST} {address}:{port}, MAP * ~NOTFOUND",
        "--no-proxy-server",
    ]
    with playwright.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=shutil.which("chromium"), args=only_the_site)
        yield Tab(browser)
        browser.close()


def test_update_and_rollback_break_no_page(shop, tab, show):
    for release in ("2", "1"):
        shop.build(release)
        # The other visitors give the soak enough requests to judge.
        with shop.visitors(), ThreadPoolExecutor() as pool:
            update = pool.submit(shop.update)
            while not update.done():
                tab.visit()
            update.result()
        tab.visit()
        assert tab.releases[-1] == release
    show(f"Chromium: {len(tab.broken)} of {len(tab.releases)} pages broken")
    assert not tab.broken, "\n".join(tab.broken)
