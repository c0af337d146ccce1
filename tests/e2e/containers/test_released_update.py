"""The README's site and the `update` script of 0.6.0 work with today's images and script."""

import shutil

import pytest

from tests.e2e.containers.engine import ROOT
from tests.e2e.containers.readme_site import AGENT_LINES, Reader, write_plain_shop
from tests.e2e.containers.site import names
from tests.support.load import REQUEST_TIMEOUT, Http, Load, Traffic

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

FILES = ROOT / "tests/compat/files"


def test_released_site_is_updated_by_both_scripts(new_site, images, compose_v2, tmp_path):
    folder = tmp_path / "shop"
    write_plain_shop(folder)
    shutil.copy(FILES / "readme-5813b07/compose.yaml", folder)
    traffic = [Traffic(method, 10, Http(method)) for method in ("GET", "POST")]
    with new_site() as site:
        site.use_plugin(compose_v2)
        reader = Reader(site, images, folder)
        reader.edit("Dockerfile", AGENT_LINES, (FILES / "readme-5813b07/Dockerfile.lines").read_text())
        reader.start(1)
        with Load([site.container("haproxy").address], traffic, REQUEST_TIMEOUT) as load:
            for script in (FILES / "update-5813b07", ROOT / "deploy/compose/update"):
                old = names(site)
                reader.type(f"{script} web --check / --soak 2s")
                assert names(site).isdisjoint(old)
        assert not load.failures, load
