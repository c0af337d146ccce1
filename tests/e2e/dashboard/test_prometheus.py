"""A real Prometheus scrapes a live site, its rules fire, and the dashboard's queries return data."""

from __future__ import annotations

import json
import re
import shutil
import signal
import socket
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.load import HTTP_PORT, browsers
from tests.support.paths import ROOT
from tests.support.site import TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.soak,
    pytest.mark.skipif(not shutil.which("prometheus"), reason="PROMETHEUS IS NOT INSTALLED: make page-peers"),
    pytest.mark.timeout(300),
]
MONITORING = ROOT / "deploy" / "monitoring"


class Prometheus:
    """Scrapes the site as the shipped configuration does, and evaluates the rules without their ``for``."""

    def __init__(self, folder: Path, site: Site) -> None:
        self._where = f"{site.block}.250:9090"
        rules = re.sub(r"\n +for: .*", "", (MONITORING / "alerts.yml").read_text())
        (folder / "alerts.yml").write_text(rules)
        config = yaml.safe_load((MONITORING / "prometheus.yml").read_text())
        config["global"]["evaluation_interval"] = "1s"  # the rules about traffic have their own interval
        job = config["scrape_configs"][0]
        del job["dns_sd_configs"]
        job["static_configs"] = [{"targets": [site.balancers[0].page.removeprefix("http://")]}]
        (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        with (folder / "prometheus.log").open("wb") as log:
            self._process = subprocess.Popen(
                [*command, f"--web.listen-address={self._where}"], cwd=folder, stdout=log, stderr=log
            )

    def ask(self, path: str, **query: str) -> Any:
        with urllib.request.urlopen(
            f"http://{self._where}/api/v1/{path}?{urllib.parse.urlencode(query)}", timeout=10
        ) as answer:
            return json.load(answer)["data"]

    def value(self, expression: str) -> list[Any]:
        """Return the result of a query. The result is empty while Prometheus is starting."""
        with suppress(OSError):
            return self.ask("query", query=expression)["result"]
        return []

    def firing(self) -> set[str]:
        return {alert["labels"]["alertname"] for alert in self.ask("alerts")["alerts"]}

    def wait_for(self, *alerts: str) -> None:
        eventually(lambda: set(alerts) <= self.firing(), TIMEOUT, str(alerts))

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("site")) as made:
        made.add_balancer()
        made.add_hosts(3, {"tag": "rel.web=v42"})
        made.wait_until_idle()
        yield made


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory, site: Site) -> Iterator[Prometheus]:
    started = Prometheus(tmp_path_factory.mktemp("prometheus"), site)
    try:
        eventually(lambda: bool(started.value('up{job="gossip"} == 1')), TIMEOUT, "a scrape")
        yield started
    finally:
        started.stop()


def test_stray_errors_raise_no_alert_and_a_third_of_the_requests_failing_does(prometheus, site, show):
    for host in site.hosts:
        host.fail_requests(0.001)
    with site.load() as load:
        load.wait_for(2000)
        assert not prometheus.value('count_over_time(ALERTS{alertname=~"Gossip.*Failing"}[1h])')
        assert "requests are failing" not in site.balancers[0].log()
        for host in site.hosts:
            host.fail_requests(1 / 3)
        start = time.monotonic()
        prometheus.wait_for("GossipRequestsFailing")
        show(f"GossipRequestsFailing fired after {time.monotonic() - start:.1f} s")


def test_alerts_fire_for_a_killed_agent_and_for_the_delayed_removal_of_its_server(prometheus, site):
    site.hosts[1].kill_daemon()
    prometheus.wait_for("GossipMemberFailed", "GossipChangeHeld")


def dashboard() -> list[tuple[str, str]]:
    """Return the title and the query of each graph line on the Grafana dashboard."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    return [(panel["title"], target["expr"]) for panel in panels for target in panel["targets"]]


def test_every_query_of_the_dashboard_returns_data(prometheus, site):
    site.add_host().fail_requests(1)  # some graphs show only recent changes, or only servers with errors

    def missing() -> set[str]:
        empty = {title for title, query in dashboard() if not prometheus.value(query.replace("$job", ".*"))}
        return empty - {"Days until a certificate expires"}  # this site has no certificates

    with site.load(browsers(10)):
        eventually(lambda: not missing(), TIMEOUT, lambda: f"data for {missing()}")


def test_alerts_fire_for_a_failed_deploy_and_for_servers_that_are_down(prometheus, site):
    assert site.hosts[2].gossip("tags", "--set", "hold.a:v43=deploy failed 1 1 web").returncode == 0
    prometheus.wait_for("GossipDeployFailed", "GossipReleaseStopped")
    assert "GossipBackendDown" not in prometheus.firing()
    site.hosts[0].signal_application(signal.SIGKILL)
    prometheus.wait_for("GossipServersDown")
    for host in site.hosts:
        host.signal_application(signal.SIGKILL)
    prometheus.wait_for("GossipBackendDown")


def test_promtool_accepts_the_rules_and_the_configuration():
    for words in (("check", "rules", "alerts.yml"), ("check", "config", "prometheus.yml")):
        done = subprocess.run(["promtool", *words], cwd=MONITORING, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr


def test_alert_fires_while_haproxy_is_full(prometheus, site, show):
    balancer = site.balancers[0]
    balancer.ask_haproxy("set maxconn global 1")
    with ExitStack() as clients:
        for _ in range(20):  # each client takes the place of one that has timed out
            clients.enter_context(socket.create_connection((balancer.address, HTTP_PORT), TIMEOUT))
        start = time.monotonic()
        prometheus.wait_for("GossipHAProxyFull", "GossipHAProxyNearlyFull")
        show(f"GossipHAProxyFull fired after {time.monotonic() - start:.1f} s")
