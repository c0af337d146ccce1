"""The README's site and the `update` script of the last release work with today's images and script."""

import pytest

from tests.e2e.containers.engine import ROOT
from tests.e2e.containers.readme_site import Reader, write_plain_shop
from tests.e2e.containers.released_site import use_released_readme
from tests.e2e.containers.site import names
from tests.support.load import REQUEST_TIMEOUT, Http, Load, Traffic
from tests.support.releases import LAST_RELEASE, extract

pytestmark = [pytest.mark.docker, pytest.mark.needs("history"), pytest.mark.timeout(600)]

SCRIPT = "deploy/compose/update"


def test_released_site_is_updated_by_both_scripts(new_site, images, compose_v2, tmp_path):
    folder = tmp_path / "shop"
    write_plain_shop(folder)
    use_released_readme(folder)
    extract(LAST_RELEASE, tmp_path / "released", SCRIPT)
    traffic = [Traffic(method, 10, Http(method)) for method in ("GET", "POST")]
    with new_site() as site:
        site.use_plugin(compose_v2)
        reader = Reader(site, images, folder)
        reader.start(1)
        with Load([site.container("haproxy").address], traffic, REQUEST_TIMEOUT) as load:
            for script in (tmp_path / "released" / SCRIPT, ROOT / SCRIPT):
                old = names(site)
                reader.type(f"{script} web --check / --soak 2s")
                assert names(site).isdisjoint(old)
        assert not load.failures, load
