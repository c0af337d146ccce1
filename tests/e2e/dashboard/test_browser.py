"""Tests the dashboard in a real browser, against a live site whose servers are killed."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import trio

from tests.integration.agent.churn_harness import churned_cluster
from tests.integration.lb.cli.cli_runner import DETECTS_FAILURES
from tests.support.agents import free_block
from tests.support.load import Http, Traffic
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import eventually

playwright = pytest.importorskip("playwright.sync_api", reason="PLAYWRIGHT IS NOT INSTALLED: make page-peers")
CHROMIUM = shutil.which("chromium")
pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.soak,
    pytest.mark.skipif(not CHROMIUM, reason="CHROMIUM IS NOT INSTALLED: make page-peers"),
    pytest.mark.filterwarnings("ignore"),  # those of Playwright's own event loop
]
HOSTILE = "<img src=x onerror=alert(1)>"
PICTURES = os.environ.get("PICTURES", "")
"""An optional directory in which a screenshot of each stage is saved."""


class Viewer:
    """An open browser page, with the errors that it logged and the requests that it sent."""

    def __init__(self, page: playwright.Page, where: str) -> None:
        self.page = page
        self.faults: list[str] = []
        self.asked: set[str] = set()
        page.on("console", lambda message: self.faults.append(message.text))
        page.on("pageerror", lambda error: self.faults.append(str(error)))
        page.on("dialog", lambda dialog: self.faults.append(dialog.message))
        page.on("request", lambda request: self.asked.add(request.url.split("/")[2]))
        page.goto(where)
        page.wait_for_selector("#members tr")

    def row(self, name: str) -> str:
        """Return the text of a member's row."""
        return self.page.locator("#members tr", has_text=name).first.inner_text()

    def sees(self, name: str, word: str) -> None:
        """Wait until the row for `name` contains `word`."""
        row = self.page.locator("#members tr", has_text=name).filter(has_text=word)
        row.first.wait_for(timeout=TIMEOUT * 1000)

    def picture(self, name: str) -> None:
        if PICTURES:
            self.page.screenshot(path=Path(PICTURES) / f"{name}.png")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("site")) as made:
        made.add_balancer(flags=DETECTS_FAILURES)
        made.add_hosts(4, DETECTS_FAILURES, application=STATIC)
        made.add_host(HOSTILE, {**DETECTS_FAILURES, "tag": f"note={HOSTILE}"}, application=STATIC)
        made.wait_until_idle()
        yield made


@pytest.fixture
def viewer(site: Site) -> Iterator[Viewer]:
    with playwright.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield Viewer(browser.new_page(viewport={"width": 1280, "height": 860}), site.balancers[0].page)
        browser.close()


def test_dashboard_shows_a_killed_server_as_suspected_then_failed_then_removed(viewer, site):
    viewer.page.evaluate("window.untouched = true")
    viewer.sees("web-2", "alive")
    viewer.picture("all-alive")
    site.hosts[1].kill()
    viewer.page.wait_for_selector(
        "#events li:has-text('web-2'):has-text('suspected')", timeout=TIMEOUT * 1000
    )
    viewer.sees("web-2", "failed")
    viewer.page.wait_for_selector("#events li:has-text('web/web-2 removed')", timeout=TIMEOUT * 1000)
    # HAProxy deletes the server a moment later, when its last session has ended.
    viewer.page.locator("#servers tbody", has_text="web-2").wait_for(state="detached", timeout=TIMEOUT * 1000)
    viewer.picture("removed")
    assert viewer.page.evaluate("window.untouched")  # the page was never reloaded
    assert viewer.faults == []


def test_healthy_server_of_a_failed_agent_is_shown_as_held_with_the_release_condition(viewer, site):
    site.hosts[2].kill_daemon()
    viewer.sees("web-3", "failed")
    viewer.page.wait_for_selector("#phase:has-text('held')", timeout=TIMEOUT * 1000)
    assert "To end it: restart the agents" in viewer.page.inner_text("#why")
    assert (
        "kept: its agent has failed" in viewer.page.locator("#servers tbody", has_text="web-3").inner_text()
    )
    viewer.picture("held")


@pytest.mark.parametrize("width", [1280, 390])
def test_failing_backend_leads_the_dashboard_at_any_width(tmp_path, width):
    with Site(tmp_path) as site, playwright.sync_playwright() as driver:
        site.add_balancer("[lb.backend.web]\neject = false\n")
        site.add_host(flags={"tag": "rel.web=v42"}, application=STATIC)
        site.add_host().fail_requests(1)
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        viewer = Viewer(browser.new_page(viewport={"width": width, "height": 860}), site.balancers[0].page)
        viewer.page.wait_for_selector("h1:has-text('web: 2 of 2 servers healthy')", timeout=TIMEOUT * 1000)
        assert "v42 on 1 of 2 hosts" in viewer.page.inner_text("#servers")
        with site.load([Traffic("GET", 20, Http())]):
            viewer.page.wait_for_selector("h1 .critical:has-text('failed, at web-2')", timeout=TIMEOUT * 1000)
            viewer.page.wait_for_selector("#servers td.bad:has-text('100%')", timeout=TIMEOUT * 1000)
        for host in site.hosts:
            host.signal_application(signal.SIGKILL)
        viewer.page.wait_for_selector("h1:has-text('web: 0 of 2 servers healthy')", timeout=TIMEOUT * 1000)
        viewer.page.wait_for_selector("#events li:has-text('is down')", timeout=TIMEOUT * 1000)
        viewer.picture(f"backend-down-{width}")
        assert viewer.page.title().startswith("web: 0 of 2 servers healthy")
        assert viewer.page.inner_text("#servers").count("health check failed: Connection refused") == 2
        assert viewer.page.evaluate("document.documentElement.scrollWidth") <= width
        assert viewer.faults == []
        browser.close()


def test_hold_is_shown_with_the_command_that_ends_it(viewer, site):
    tags = ["hold.a=deploy failed 1 1 <img/src=x>", f"why.a={HOSTILE}"]
    site.add_host("web-9", {**DETECTS_FAILURES, "tag": tags}, application=STATIC)
    viewer.page.wait_for_selector("#hold-list li:has-text('failed')", timeout=TIMEOUT * 1000)
    advice = viewer.page.inner_text("#hold-list")
    assert "on web-9, roll back" in advice
    assert "gossip undrain --service '<img/src=x>'" in advice
    assert f"deploy of <img/src=x>: failed: {HOSTILE}" in viewer.page.inner_text("#events")
    assert viewer.page.locator("img").count() == 0


def test_deploy_is_marked_only_on_the_chart_of_its_own_backend(viewer, site):
    viewer.page.wait_for_selector("#servers td.name", timeout=TIMEOUT * 1000)
    marks = """services => {
      const [{backend, member}] = balancer.servers;
      services ??= [backend];
      balancer.hold_events = [{at: now(), member, phase: "running", text: "", services}];
      return eventsOf(backend).filter(([, kind]) => kind === "deploy").length;
    }"""
    assert [viewer.page.evaluate(marks, each) for each in (None, [], ["other"])] == [1, 1, 0]


def test_markup_in_names_and_tags_stays_text(viewer, site):
    viewer.sees(HOSTILE, f"note={HOSTILE}")
    viewer.page.get_by_role("button", name=HOSTILE).click()
    viewer.page.wait_for_selector("dialog[open]")
    viewer.picture("evidence")
    assert viewer.page.inner_text("#case-title") == HOSTILE
    assert viewer.page.locator("img").count() == 0
    assert viewer.faults == []


def test_dashboard_sends_requests_only_to_its_own_agent(viewer, site):
    viewer.sees("web-1", "alive")
    assert viewer.asked == {site.balancers[0].page.removeprefix("http://")}


def test_dashboard_is_usable_with_only_a_keyboard(viewer, site):
    viewer.page.keyboard.press("/")
    viewer.page.keyboard.type("web-1")
    assert viewer.page.locator("#members tr").count() == 1
    viewer.page.keyboard.press("Tab")
    viewer.page.keyboard.press("Enter")
    viewer.page.wait_for_selector("dialog[open]")
    viewer.page.keyboard.press("Escape")
    assert viewer.page.locator("dialog[open]").count() == 0


@pytest.mark.parametrize("width", [1280, 375])
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_accessibility_checker_finds_no_violations(viewer, site, width, scheme):
    from axe_playwright_python.sync_playwright import Axe

    viewer.page.set_viewport_size({"width": width, "height": 800})
    viewer.page.emulate_media(color_scheme=scheme)
    viewer.sees("web-1", "alive")
    viewer.picture(f"{scheme}-{width}")
    assert viewer.page.evaluate("document.documentElement.scrollWidth") <= width
    found = Axe().run(viewer.page).response["violations"]
    assert [(each["id"], each["impact"], each["nodes"][0]["html"]) for each in found] == []


@pytest.mark.parametrize("number", [3, 200])
def test_cluster_of_any_size_is_shown_completely_and_sorted_by_name(tmp_path, number):
    block = free_block()
    flags = ["--node=watcher", f"--bind={block}.1", "--rpc-addr=", f"--http={block}.1:7374"]
    with ExitStack() as ended, playwright.sync_playwright() as driver:

        def run(*command: str) -> None:
            process = subprocess.Popen([sys.executable, "-m", *command], stderr=subprocess.DEVNULL)
            ended.callback(process.wait)
            ended.callback(process.kill)

        run("gossip", "agent", *flags)
        page = f"http://{block}.1:7374"
        eventually(lambda: answers(page), TIMEOUT, "the agent")
        run("tests.support.fake_agents", str(number - 1), block.rpartition(".")[0], f"{block}.1")
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        viewer = Viewer(browser.new_page(viewport={"width": 1280, "height": 800}), page)
        viewer.page.wait_for_selector(f"#summary:has-text('{number} members')", timeout=TIMEOUT * 1000)
        viewer.page.wait_for_selector("#agreement:has-text('yes')", timeout=TIMEOUT * 1000)
        viewer.picture(f"members-{number}")
        names = viewer.page.locator("#members td.name").all_inner_texts()
        assert names == [*(f"m-{place}" for place in range(1, number)), "watcher"]
        assert viewer.faults == []
        browser.close()


@pytest.mark.trio
async def test_earlier_departures_are_counted_and_listed_on_request():
    def check(where: str) -> None:
        with playwright.sync_playwright() as driver:
            browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
            viewer = Viewer(browser.new_page(), where)
            viewer.picture("departures")
            assert "1 failed; 349 failed earlier" in viewer.page.inner_text("#summary")
            assert viewer.page.locator("#members tr").count() == 9
            viewer.page.click("text=Show 698 earlier departures")
            playwright.expect(viewer.page.locator("#members tr")).to_have_count(707, timeout=TIMEOUT * 1000)
            viewer.page.reload()
            viewer.page.fill("#filter", "old-0")
            viewer.page.wait_for_selector("#members tr:has-text('old-0')")
            assert viewer.faults == []
            browser.close()

    async with churned_cluster() as agent:
        await trio.to_thread.run_sync(check, f"http://{agent.dashboard.address}")


def answers(page: str) -> bool:
    with suppress(OSError), urllib.request.urlopen(f"{page}/readyz", timeout=5):
        return True
    return False
