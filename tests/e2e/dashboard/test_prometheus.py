"""A real Prometheus scrapes a live site, its rules fire, and the dashboard's queries return data."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.deploy_site import Client, DeploySite, deploy_site
from tests.support.lb_cluster import TIMEOUT, BalancedSite
from tests.support.paths import ROOT
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.skipif(
        not shutil.which("prometheus"), reason="PROMETHEUS IS NOT INSTALLED: make accept-page"
    ),
    pytest.mark.timeout(300),
]
MONITORING = ROOT / "deploy" / "monitoring"


class Prometheus:
    """Scrapes `targets` every second and evaluates the shipped alert rules without their delays."""

    def __init__(self, folder: Path, site: BalancedSite) -> None:
        self._where = f"{site.block}.250:9090"
        rules = re.sub(r"\n +for: .*", "", (MONITORING / "alerts.yml").read_text())
        (folder / "alerts.yml").write_text(rules)
        config = yaml.safe_load((MONITORING / "prometheus.yml").read_text())
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        job = config["scrape_configs"][0]
        del job["dns_sd_configs"]
        job["static_configs"] = [{"targets": [site.page.removeprefix("http://")]}]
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

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DeploySite]:
    folder = tmp_path_factory.mktemp("site")
    (folder / "health").touch()  # the file servers of `site` respond to the health check with this file
    with deploy_site(folder) as made:
        yield made


@pytest.fixture(scope="module")
def site(hosts: DeploySite) -> BalancedSite:
    for name in ("web-1", "web-2", "web-3"):
        hosts.balanced.add(name, "rel.@role=v42")
    return hosts.balanced


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory, site: BalancedSite) -> Iterator[Prometheus]:
    started = Prometheus(tmp_path_factory.mktemp("prometheus"), site)
    try:
        eventually(lambda: bool(started.value('up{job="gossip"} == 1')), TIMEOUT, "a scrape")
        yield started
    finally:
        started.stop()


def test_alerts_fire_for_a_killed_member_and_for_a_held_change(prometheus, site):
    on_a_busy_machine = {"GossipAgentSlow", "GossipBalancerDrifts", "GossipServersDown"}
    assert prometheus.firing() <= on_a_busy_machine
    site.kill("web-2", server_too=False)
    eventually(lambda: "GossipMemberFailed" in prometheus.firing(), TIMEOUT, "the alert")
    eventually(lambda: "GossipChangeHeld" in prometheus.firing(), TIMEOUT, "the other alert")


def dashboard() -> list[tuple[str, str]]:
    """Return the title and the query of each graph line on the Grafana dashboard."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    return [(panel["title"], target["expr"]) for panel in panels for target in panel["targets"]]


def test_errors_raise_an_alert_and_every_query_of_the_dashboard_returns_data(prometheus, hosts, site):
    hosts.add("web-4")  # some graphs show only recent changes
    (application,) = hosts.applications["web-4"]
    application.status = 500

    def missing() -> set[str]:
        empty = {title for title, query in dashboard() if not prometheus.value(query.replace("$job", ".*"))}
        return empty - {"Days until a certificate expires"}  # this site has no certificates

    with Client(f"http://{site.block}.1:8080/health?as=client"):
        eventually(lambda: "GossipRequestsFailing" in prometheus.firing(), TIMEOUT, "the alert for errors")
        eventually(lambda: not missing(), TIMEOUT, f"data for {missing()}")
    application.health = 500


def test_alerts_fire_for_a_failed_deploy_and_for_a_backend_that_is_down(prometheus, site):
    site.add("web-5", "hold.a=deploy failed 1 1 shop")
    eventually(lambda: "GossipDeployFailed" in prometheus.firing(), TIMEOUT, "the alert for the deploy")
    assert "GossipBackendDown" not in prometheus.firing()
    site.servers["web-1"].kill()
    eventually(lambda: "GossipServersDown" in prometheus.firing(), TIMEOUT, "the alert for the server")
    for server in site.servers.values():
        server.kill()
    eventually(lambda: "GossipBackendDown" in prometheus.firing(), TIMEOUT, "the alert for the backend")


def test_promtool_accepts_the_rules_and_the_configuration():
    for words in (("check", "rules", "alerts.yml"), ("check", "config", "prometheus.yml")):
        done = subprocess.run(["promtool", *words], cwd=MONITORING, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
