"""Errors and an outage, as the log, both status commands, ``gossip top`` and the metrics show them."""

import json
import signal

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner, metric
from tests.support.load import Http, Load, Traffic
from tests.support.site import RELEASE_SCRIPT, STATIC, TIMEOUT, Balancer, Site
from tests.support.waiting import Retry, eventually

pytestmark = pytest.mark.haproxy
REQUESTS = [Traffic("GET", 30, Http())]


def wait_for_warning(balancer: Balancer, text: str) -> None:
    eventually(lambda: f"level=warn logger=lb {text}" in balancer.log(), TIMEOUT, text)


def test_every_display_leads_with_what_clients_receive(tmp_path, capsys):
    with Site(tmp_path) as site:
        balancer = site.add_balancer("[lb.backend.web]\neject = false\n")
        operator = CliRunner(balancer.config, capsys)
        good, bad = site.add_host(application=STATIC), site.add_host()
        site.wait_until_idle()
        eventually(
            lambda: bad.gossip("status").stdout.startswith("OK: web: 2 of 2 servers healthy\n"), TIMEOUT, "OK"
        )

        bad.fail_requests(1)
        with site.load(REQUESTS):
            wait_for_warning(balancer, 'msg="requests are failing" event=lb.outage backend=web')
            for attempt in Retry():
                with attempt:
                    first_line = operator.run_command("status").splitlines()[0]
                    assert first_line.startswith("CRITICAL: web: ")
                    assert first_line.endswith("% of recent requests failed, at web-2")
                    assert [(row["share"], row["error_ratio"]) for row in operator.status()["servers"]] == [
                        (50, 0),
                        (50, 1),
                    ]
                    assert metric(balancer, 'gossip_lb_backend_failing{backend="web"}') == 1
                    assert metric(balancer, 'gossip_lb_server_error_ratio{backend="web",server="web-2"}') == 1
                    failing = bad.gossip("status", "--format=json")
                    (own,) = json.loads(failing.stdout)["servers"]
                    assert (failing.returncode, own["severity"]) == (3, "critical")
                    assert "gets 50% of the requests; 100% of its recent requests failed" in own["text"]
                    facts = json.loads(failing.stdout)["facts"]
                    assert any(fact.startswith("web: ") and "% 5xx" in fact for fact in facts)
            for attempt in Retry():
                with attempt:
                    assert operator.status()["backends"][0]["kept_servers"] == {"web-2": "off"}
                    text = " ".join(operator.run_command("status").split())
                    assert "on web-2; web-2 is not ejected, because ejection is off" in text
                    assert text.count("requests failed") == text.count("ejected") == 1
                    assert metric(balancer, 'gossip_lb_backend_kept_servers{backend="web",reason="off"}') == 1
            eventually(lambda: good.gossip("top").stdout.startswith("CRITICAL  web: "), TIMEOUT, "top")

            good.signal_application(signal.SIGKILL)
            wait_for_warning(balancer, 'msg="server fails its health check" event=lb.health server=web/web-1')
            for attempt in Retry():
                with attempt:
                    assert operator.status()["unserved"] == []
                    operator.run_command("status", code=3)  # its only server does not work

        bad.signal_application(signal.SIGKILL)
        wait_for_warning(balancer, 'msg="backend has no server in rotation" event=lb.outage backend=web')
        for attempt in Retry():
            with attempt:
                assert operator.run_command("status", code=3).startswith(
                    "CRITICAL: web: 0 of 2 servers healthy"
                )
                assert metric(balancer, 'gossip_lb_backend_healthy_servers{backend="web"}') == 0
                events = [(event["server"], event["text"]) for event in operator.status()["server_events"]]
                assert {("web/web-1", "is down"), ("web/web-2", "is down")} <= set(events)


def test_log_reports_a_server_that_returns_from_a_crash_and_fails_requests(tmp_path):
    with Site(tmp_path) as site:
        # The outage must cause errors, from which the later errors have to be told apart.
        balancer, host = site.add_balancer('[lb]\nwait_for_server = "off"\n'), site.add_host()
        site.wait_until_idle()
        with site.load(REQUESTS) as load:
            load.wait_for(1)
            host.signal_application(signal.SIGKILL)
            wait_for_warning(balancer, 'msg="backend has no server in rotation"')
            known = len(balancer.log())
            host.fail_requests(1)
            assert host.run(RELEASE_SCRIPT, "v2").returncode == 0
            eventually(lambda: "requests are failing" in balancer.log()[known:], TIMEOUT, balancer.status)


def test_every_display_shows_an_ejection_and_the_ejection_ends_with_gossip_lb(tmp_path, capsys):
    with Site(tmp_path) as site:
        active, standby = site.add_balancer("[lb.backend.web]\neject = true\n"), site.add_balancer()
        operator = CliRunner(active.config, capsys)
        site.add_host(application=STATIC)
        bad = site.add_host()
        site.wait_until_idle()
        bad.fail_requests(1)
        with Load([active.address], REQUESTS):
            wait_for_warning(active, 'msg="server ejected" event=lb.eject server=web/web-2')
            for shows_it in (  # each retry puts the server back for a moment
                lambda: "ejected" in operator.status()["servers"][1]["notes"],
                lambda: operator.status()["backends"][0]["ejected_servers"] == ["web-2"],
                lambda: "it was ejected" in " ".join(bad.gossip("status").stdout.split()),
                lambda: metric(active, 'gossip_lb_backend_ejected_servers{backend="web"}') == 1,
                lambda: standby.get_json("/v1/lb")["headline"].startswith("at lb-1, web: "),
                lambda: " web-2 " in (active.folder / ".lb.state").read_text(),
            ):
                eventually(shows_it, TIMEOUT, active.status)
            active.kill_daemon()
        eventually(lambda: active.servers() == {"web-1": "UP", "web-2": "UP"}, TIMEOUT, "the server's return")
        for attempt in Retry():
            with attempt:
                assert " web-2 " not in (active.folder / ".lb.state").read_text()


def test_the_status_is_ok_as_soon_as_a_deploy_has_ended(tmp_path):
    with Site(tmp_path) as site:
        site.add_balancer()
        site.add_host(application=STATIC)
        host = site.add_host()
        site.wait_until_idle()
        assert host.deploy("v2", "--release=v2").wait(TIMEOUT) == 0
        assert host.gossip("status").stdout.startswith("OK: web: 2 of 2 servers healthy\n")


def test_a_service_whose_route_was_removed_raises_no_alarm(tmp_path):
    routes = '[lb.routes]\n"*" = "web"\n'
    with Site(tmp_path) as site:
        balancer = site.add_balancer(routes + '"blog.example.com" = "blog"\n')
        site.add_host(application=STATIC)
        site.wait_until_idle()
        for attempt in Retry():
            with attempt:
                assert balancer.get_json("/v1/lb")["headline"] == "blog: no servers"
        balancer.settings.write_text(routes)
        balancer.daemon.send_signal(signal.SIGHUP)
        eventually(lambda: balancer.get_json("/v1/lb")["severity"] == "ok", TIMEOUT, balancer.status)


def test_maintenance_page_is_no_error_and_a_tcp_service_has_no_error_rate(tmp_path, capsys):
    settings = '[lb.backend.web]\nmaintenance = true\n[lb.backend.redis]\ntcp_listen = ["{address}:6379"]\n'
    with Site(tmp_path) as site:
        balancer = site.add_balancer(settings, {"backend": ["web", "redis"]})
        operator = CliRunner(balancer.config, capsys)
        site.add_host(flags={"service": "redis=8000"}, application=STATIC)
        eventually(
            lambda: operator.status()["headline"] == "web: in maintenance, no servers",
            TIMEOUT,
            balancer.status,
        )
        with site.load(REQUESTS) as load:
            load.wait_for(10)
        assert load.problems.keys() == {"503"}
        for attempt in Retry():
            with attempt:
                text = operator.run_command("status")
                assert text.startswith("WARNING: web: in maintenance, no servers\n")
                assert "backend redis: 1 of 1 server healthy\n  TCP service" in text
                assert metric(balancer, 'gossip_lb_backend_maintenance{backend="web"}') == 1
                assert metric(balancer, 'gossip_lb_backend_failing{backend="web"}') == 0
