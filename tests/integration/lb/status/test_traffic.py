"""Errors and an outage, as the log, both status commands, ``gossip top`` and the metrics show them."""

import json

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner
from tests.support.deploy_site import Client, deploy_site
from tests.support.lb_cluster import TIMEOUT
from tests.support.waiting import eventually

pytestmark = pytest.mark.haproxy


def test_every_display_leads_with_what_clients_receive(tmp_path, capsys):
    operator = CliRunner(tmp_path / "haproxy.cfg", capsys)

    def wait_for_log(text: str) -> None:
        eventually(lambda: text in (tmp_path / "lb-1.log").read_text(), TIMEOUT, text)

    with deploy_site(tmp_path) as site:
        site.add("web-1", "svc.web=8001")
        site.add("web-2", "svc.web=8001")
        host, metric = site.agents["web-2"], site.balanced.metric
        eventually(
            lambda: host.run("status").stdout.startswith("OK: web: 2 of 2 servers healthy\n"), TIMEOUT, "OK"
        )

        site.applications["web-2"][0].status = 500
        with Client(f"http://{site.balanced.block}.1:8080/"):
            wait_for_log('level=warn logger=lb msg="requests are failing" event=lb.outage backend=web')
            first_line = operator.run_command("status").splitlines()[0]
            assert first_line.startswith("CRITICAL: web: ")
            assert first_line.endswith("% of recent requests failed, at web-2")
            assert [(row["share"], row["error_ratio"]) for row in operator.status()["servers"]] == [
                (50, 0),
                (50, 1),
            ]
            assert metric('gossip_lb_backend_failing{backend="web"}') == 1
            assert metric('gossip_lb_server_error_ratio{backend="web",server="web-2"}') == 1
            failing = host.run("status", "--format=json")
            (own,) = json.loads(failing.stdout)["servers"]
            assert (failing.returncode, own["severity"]) == (3, "critical")
            assert own["text"].endswith("gets 50% of the requests; 100% of its recent requests failed")
            eventually(lambda: host.run("top").stdout.startswith("CRITICAL  web: "), TIMEOUT, "top")

            site.applications["web-1"][0].status = 500
            eventually(lambda: operator.status()["verdict"] == "held", TIMEOUT, "no working server")

        for (application,) in site.applications.values():
            application.health = 500
        wait_for_log(
            'level=warn logger=lb msg="backend has no server in rotation" event=lb.outage backend=web'
        )
        wait_for_log(
            'level=warn logger=lb msg="server fails its health check" event=lb.health server=web/web-2'
        )
        assert operator.run_command("status", code=3).startswith("CRITICAL: web: 0 of 2 servers healthy")
        assert metric('gossip_lb_backend_healthy_servers{backend="web"}') == 0
        events = [(event["server"], event["text"]) for event in operator.status()["server_events"]]
        assert {("web/web-1", "is down"), ("web/web-2", "is down")} <= set(events)
