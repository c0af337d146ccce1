"""What the status commands and ``gossip-lb undrain`` say about deploys, drains and releases."""

import json
import signal

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner, metric
from tests.support.agents import OURS
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import Retry, eventually

pytestmark = pytest.mark.haproxy
FAILS_ON_REQUEST = "touch started; for _ in $(seq 3000); do [ -e fail ] && exit 7; sleep 0.05; done"


def assert_both_drains_are_named(operator, balancer, host):
    """Add an operator's drain to the ``gossip drain`` of web-2, and then follow the advice."""

    def row():
        return next(each for each in json.loads(balancer.get("/v1/lb"))["servers"] if each["name"] == "web-2")

    operator.run_command("drain", "web-2")
    advice = ["gossip undrain --service web", "gossip-lb undrain web-2"]
    for attempt in Retry():
        with attempt:
            assert f"by gossip drain and by an operator (run '{advice[1]}'" in row()["detail"]
            for text in (
                operator.status_text(),
                host.gossip("status").stdout,
                operator.run_command("unfreeze"),
            ):
                assert [" ".join(text.split()).count(command) for command in advice] == [1, 1], text
    on_host = host.gossip(*advice[0].split()[1:])
    assert advice[1] in on_host.stdout + on_host.stderr
    assert not row()["gets_requests"]
    operator.run_command(*advice[1].split()[1:])
    eventually(lambda: row()["gets_requests"], TIMEOUT, "requests at web-2")


def test_advice_names_what_keeps_a_server_out_and_never_overrides_a_deploy(tmp_path, capsys):
    def undrain() -> str:
        output = " ".join(operator.run_command("undrain", "web-2").split())
        return output.removeprefix("web-2 gets no requests at lb-1: ")

    with Site(tmp_path) as site:
        balancer = site.add_balancer()
        operator = CliRunner(balancer.config, capsys)
        other, host = site.add_hosts(2, {"tag": "rel.web=v41"}, application=STATIC)
        site.wait_until_idle()
        assert host.gossip("drain").returncode == 0
        assert undrain() == "'gossip drain' has drained it; run 'gossip undrain --service web' on its host"
        assert_both_drains_are_named(operator, balancer, host)

        deploy = host.spawn(
            [*OURS, "deploy", "--release=v42", "--up-timeout=1s", "--", "sh", "-c", FAILS_ON_REQUEST],
            "deploy.log",
        )
        eventually((host.folder / "started").exists, TIMEOUT, (host.folder / "deploy.log").read_text)
        assert undrain() == "a deploy is running on its host, and puts it back when it has finished"
        host.signal_application(signal.SIGKILL)
        (host.folder / "fail").touch()
        deploy.wait(TIMEOUT)
        stopped = "web: release v42 is stopped, because it failed on web-2"
        eventually(lambda: stopped in operator.status()["headline"], TIMEOUT, "the failure")
        eventually(lambda: operator.status()["holds"][0]["phase"] == "failed", TIMEOUT, "the failed hold")
        for attempt in Retry():
            with attempt:
                events = operator.status()["hold_events"]
                failures = [
                    (each["member"], each["services"]) for each in events if each["phase"] == "failed"
                ]
                assert failures == [("web-2", ["web"])]
        assert "roll back or deploy a fix; if this release works after all, run 'gossip undrain" in undrain()

        eventually(lambda: "failed: " in other.gossip("status").stdout, TIMEOUT, "the failure at web-1")
        for attempt in Retry():
            with attempt:
                for text in (
                    operator.status_text(),
                    other.gossip("status").stdout,
                    other.gossip("top").stdout,
                ):
                    assert "web: v41 on 1 of 2 hosts, v42 on 1" in text
                    assert "web-2: deploy of web (v42): failed: the command exited with 7" in text
                for output in (operator.status_text(), host.gossip("status").stdout):
                    text = " ".join(output.split())
                    counts = [text.count(each) for each in ("failed on web-2", "exited with 7", "roll back")]
                    assert counts == [1, 1, 1], text
                assert metric(balancer, 'gossip_lb_release_hosts{backend="web",release="v42"}') == 1
                assert metric(balancer, 'gossip_lb_backend_stopped_releases{backend="web"}') == 1


def test_status_and_deploy_agree_on_the_release_of_a_host_without_servers(tmp_path, capsys):
    def stopped_releases() -> list[str]:
        return [each["release"] for each in operator.status()["stopped_releases"]]

    with Site(tmp_path) as site:
        operator = CliRunner(site.add_balancer().config, capsys)
        host, other, _ = site.add_hosts(3, application=STATIC)
        site.wait_until_idle()
        # An agent withdraws the service in this way when its container has died.
        assert host.gossip("tags", "--set", "rel.web=v42", "--delete", "svc.web").returncode == 0
        eventually(lambda: len(operator.status()["servers"]) == 2, TIMEOUT, "the server's removal")
        assert "v42 has taken out web-1" in other.gossip("deploy", "--release=v42", "true").stderr
        assert stopped_releases() == ["v42"]
