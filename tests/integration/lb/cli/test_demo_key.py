"""The status warns about the public key of the example Compose files."""

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner
from tests.support.paths import ROOT
from tests.support.site import Site
from tests.support.waiting import eventually

TIMEOUT = 60


@pytest.mark.system
@pytest.mark.haproxy
def test_status_warns_about_the_demo_key_and_about_no_other_key(tmp_path, capsys):
    own_key = tmp_path / "own.key"
    own_key.write_text("A" * 32)
    with Site(tmp_path) as site:

        def headline(key):
            balancer = site.add_balancer(flags={"encrypt-file": key})
            operator = CliRunner(balancer.config, capsys)
            eventually(
                lambda: operator.status().get("backends") and not operator.status()["statistics_error"],
                TIMEOUT,
                "the status",
            )
            return operator.status()["headline"]

        assert "public demo key" in headline(ROOT / "images/demo.key")
        assert "demo key" not in headline(own_key)
