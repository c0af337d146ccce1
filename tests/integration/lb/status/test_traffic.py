"""An outage of a backend, as the status, ``gossip top``, the metrics and the log show it."""

import re
import subprocess

import pytest

from lb.cli import run
from tests.support.agents import OURS
from tests.support.lb_cluster import TIMEOUT, balanced_site
from tests.support.urls import urlopen
from tests.support.waiting import eventually


def first_line(command: list[str]) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.partition("\n")[0]


@pytest.mark.haproxy
def test_every_display_leads_with_the_backend_that_is_down(tmp_path, capsys):
    config, log = f"--config-path={tmp_path / 'haproxy.cfg'}", tmp_path / "lb-1.log"
    with balanced_site(tmp_path) as site:
        site.add("web-1")
        site.add("web-2")
        eventually(lambda: site.ask("/v1/lb")["headline"] == "web: 2 of 2 servers healthy", TIMEOUT, "health")
        assert [row["share"] for row in site.ask("/v1/lb")["servers"]] == [50, 50]
        assert "Server web/web-2" not in log.read_text()
        for server in site.servers.values():
            server.kill()
        eventually(
            lambda: "has no server available" in log.read_text().rpartition("is DOWN")[2], TIMEOUT, "the log"
        )
        eventually(lambda: site.ask("/v1/lb")["severity"] == "critical", TIMEOUT, "the outage")
        with urlopen(f"{site.page}/metrics", timeout=10) as response:
            metrics = response.read().decode()
        assert run(["status", config]) == 3
        lines = log.read_text()
        top = [*OURS, "top", f"--rpc-addr={site.block}.1:7373"]
        eventually(
            lambda: first_line(top).startswith("CRITICAL  web: 0 of 2 servers healthy"), TIMEOUT, "top"
        )
        events = [(event["server"], event["text"]) for event in site.ask("/v1/lb")["server_events"]]
    assert {("web/web-1", "is down"), ("web/web-2", "is down")} <= set(events)
    assert capsys.readouterr().out.startswith("CRITICAL: web: 0 of 2 servers healthy\n")
    assert 'gossip_lb_backend_healthy_servers{backend="web"} 0\n' in metrics
    assert 'gossip_lb_backend_servers{backend="web"} 2\n' in metrics
    assert re.findall(r"level=(\w+).*Server web/web-2 is (\w+)", lines) == [("warn", "DOWN")]
