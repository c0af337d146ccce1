"""If one of two load balancers is frozen, the other reports that their server lists differ."""

import sys

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner, metric
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import Retry, eventually

QUICK_TO_ASK = (
    sys.executable,
    "-c",
    "import sys\n"
    "from lb.peers import drift_digests as digests\n"
    "digests.SEND_DELAY, digests.RECHECK_INTERVAL = 0.5, 1.0\n"
    "from lb.cli import main\n"
    "sys.exit(main())\n",
)
"""Starts a balancer that asks about a difference every second instead of every 30."""


@pytest.mark.haproxy
@pytest.mark.system
def test_frozen_balancer_is_reported_as_drifted_until_unfrozen(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("GOSSIP_LB_SETTLE_MAX", "2s")  # a change may take this long, and ten seconds
    with Site(tmp_path) as site:
        first, second = (CliRunner(site.add_balancer(program=QUICK_TO_ASK).config, capsys) for _ in range(2))
        site.add_host(application=STATIC)
        eventually(lambda: second.in_haproxy().get("web-1") == "UP", TIMEOUT, "web-1 at both")
        second.run_command("freeze")
        site.add_host(application=STATIC)
        for attempt in Retry():
            with attempt:
                assert list(first.status()["drifted"]) == ["lb-2"]
                assert "note: run 'gossip-lb status' on lb-2 (began" in first.status_text()
                assert metric(site.balancers[0], "gossip_lb_config_drift") == 1
                assert "lb-2 has a different server list" in first.status()["headline"]

        second.run_command("unfreeze")
        eventually(lambda: not first.status()["drifted"], TIMEOUT, "the end of the drift")
        assert "web-2" in second.servers()
