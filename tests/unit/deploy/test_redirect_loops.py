"""When a redirect loop fails a command, although a working site could show that loop to its own host."""

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy.manual import undrain
from tests.unit.deploy.virtual_host import VirtualHost

LOOP = "GET / at 10.0.0.1:80 redirects in a loop at /auth"


class Host(VirtualHost):
    def __init__(self, page):
        super().__init__()
        self.page = page

    async def probe(self, _endpoint, _check, _headers, _wait, scope):
        if " loop " in self.page and scope is CheckScope.REDIRECTS:
            return ProbeResult(warning=self.page)
        return ProbeResult(self.page)

    def install(self, page, hold_id="x", **options):
        self.on_command = lambda: vars(self).update(page=page)
        return self.run(deploy, hold_id=hold_id, check=("/",), up_timeout=1, **options)


@pytest.mark.parametrize("before", [LOOP, "refused"])
def test_loop_only_warns_unless_the_page_passed_before(before):
    outcome = Host(before).install(LOOP)
    assert (outcome.exit_code, outcome.warnings) == (0, (LOOP,))


def test_loop_always_fails_if_the_assets_are_checked():
    assert Host(LOOP).install(LOOP, check_assets=True).exit_code == 124


@pytest.mark.parametrize("path", ["/", "/shop" * 7, "/shop" * 30], ids=len)
def test_new_loop_fails_the_deploy_its_retry_and_an_undrain(path):
    loop = LOOP.replace("GET /", f"GET {path}")
    host = Host("")
    assert host.install(loop).exit_code == 124
    assert host.install(loop, "retry").exit_code == 124
    assert host.run(undrain, hold_id="undrain", check=("/",), up_timeout=1).exit_code == 124
    assert host.install("", "rollback").exit_code == 0


def test_working_site_with_a_loop_can_roll_back():
    host = Host(LOOP)
    assert host.install("returns 500").exit_code == 124
    assert host.install(LOOP, "rollback").exit_code == 0
