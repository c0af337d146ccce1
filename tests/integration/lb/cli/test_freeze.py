"""``gossip-lb freeze``, ``rollback`` and ``unfreeze``, against a real HAProxy and a real cluster."""

import json
import signal

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import Retry, eventually


@pytest.mark.haproxy
def test_nothing_changes_from_freeze_or_rollback_until_unfreeze(tmp_path, capsys):
    with Site(tmp_path) as site:
        balancer = site.add_balancer(flags={"min-reload-interval": "0.5s"})
        operator = CliRunner(balancer.config, capsys)
        site.add_host(application=STATIC)
        eventually(lambda: "web-1 arrived" in operator.run_command("history"), TIMEOUT, "the first server")
        site.add_host(application=STATIC)
        eventually(lambda: "web-2 arrived" in operator.run_command("history"), TIMEOUT, "the second server")
        assert "frozen: run 'gossip-lb unfreeze'" in operator.run_command("freeze")
        frozen = balancer.config.read_bytes()
        last_host = site.add_host(application=STATIC)
        eventually(
            lambda: "+    server web-3 " in operator.run_command("plan"), TIMEOUT, "the plan with web-3"
        )
        assert "updates are frozen" in operator.status()["headline"]
        assert "note: frozen: " in operator.run_command("status", code=3)
        assert balancer.config.read_bytes() == frozen

        *_, before, _last = json.loads(operator.run_command("history", "--format=json"))["changes"]
        assert "web-1 arrived" in before["reason"]
        assert f"rolled back to change {before['id']}" in operator.run_command("rollback", str(before["id"]))
        assert operator.servers() == {"web-1"}
        for attempt in Retry():
            with attempt:
                assert balancer.servers() == {"web-1": "UP"}
        balancer.restart_daemon()
        eventually(lambda: "phase" in operator.status(), TIMEOUT, "an answer")
        assert "rolled back to change" in operator.run_command("status", code=3)
        assert operator.servers() == {"web-1"}

        assert operator.run_command("unfreeze") == "unfrozen\n"
        site.wait_until_idle()
        assert operator.run_command("unfreeze") == "not frozen, so there is nothing to unfreeze\n"

        last_host.stop_daemon()
        eventually(lambda: operator.servers() == {"web-1", "web-2"}, TIMEOUT, "web-3 is out")
        assert "frozen: run 'gossip-lb unfreeze'" in operator.run_command("rollback")
        assert operator.servers() == {"web-1", "web-2", "web-3"}
        for attempt in Retry():
            with attempt:
                (row,) = [row for row in operator.status()["servers"] if row["notes"]]
                assert (row["name"], row["gossip"], row["notes"][0]) == ("web-3", "left", "not in the plan")
                assert row["haproxy"] != "DRAIN"
        assert "there is no change '99'" in operator.run_command("rollback", "99", code=2)


@pytest.mark.haproxy
def test_status_does_not_blame_an_address_that_a_frozen_haproxy_has_not_tried(tmp_path, capsys):
    with Site(tmp_path) as site:
        operator = CliRunner(site.add_balancer().config, capsys)
        host = site.add_host(application=STATIC)
        eventually(lambda: "web-1 arrived" in operator.run_command("history"), TIMEOUT, "the server")
        operator.run_command("freeze")
        host.flags["service"] = "web=8002"
        host.restart_daemon()
        host.signal_application(signal.SIGKILL)
        # `gossip-lb plan` would show the new port too early: it forecasts a decision that is not made yet.
        for attempt in Retry():
            with attempt:
                status = operator.status()
                row = status["servers"][0]
                assert (row["address"], row["haproxy"]) == (f"{host.address}:8002", "DOWN")
                assert "health check failed" in row["detail"]
        assert "connections at" not in json.dumps(status["findings"])
