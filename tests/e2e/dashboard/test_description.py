"""Uses Schemathesis on a live site to check that the HTTP API matches its OpenAPI description."""

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.site import STATIC, Site

pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.soak,
    pytest.mark.skipif(
        not find_spec("schemathesis"), reason="SCHEMATHESIS IS NOT INSTALLED: make page-peers"
    ),
    pytest.mark.timeout(300),
]


def test_every_response_matches_the_description(site: Site, tmp_path: Path) -> None:
    page = site.add_balancer().page
    site.add_host(flags={"tag": "rel.web=v42"}, application=STATIC)
    site.wait_until_idle()
    command = [str(Path(sys.executable).with_name("schemathesis")), "run", "--checks=all", "-n", "50"]
    done = subprocess.run(
        [*command, f"--url={page}", f"{page}/v1/openapi.json"], capture_output=True, text=True, cwd=tmp_path
    )
    assert done.returncode == 0, done.stdout
