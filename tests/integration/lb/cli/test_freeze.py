"""``gossip-lb freeze``, ``rollback`` and ``unfreeze``, against a real HAProxy and a real cluster."""

import json

import pytest

from tests.integration.lb.cli.cli_runner import CliRunner
from tests.support.lb_cluster import TIMEOUT, balanced_site
from tests.support.waiting import eventually


@pytest.mark.haproxy
def test_nothing_changes_from_freeze_or_rollback_until_unfreeze(tmp_path, capsys):
    with balanced_site(tmp_path) as site:
        operator = CliRunner(tmp_path / "haproxy.cfg", capsys)
        site.add("web-1")
        site.add("web-2")
        eventually(lambda: "web-2 arrived" in operator.run_command("history"), TIMEOUT, "the second server")
        assert "frozen: run 'gossip-lb unfreeze'" in operator.run_command("freeze")
        frozen = (tmp_path / "haproxy.cfg").read_bytes()
        site.start("web-3")
        eventually(
            lambda: "+    server web-3 " in operator.run_command("plan"), TIMEOUT, "the plan with web-3"
        )
        assert "FROZEN for" in operator.run_command("status", code=3)
        assert (tmp_path / "haproxy.cfg").read_bytes() == frozen

        *_, before, _last = json.loads(operator.run_command("history", "--format=json"))["changes"]
        assert "web-1 arrived" in before["reason"]
        assert f"rolled back to change {before['id']}" in operator.run_command("rollback", str(before["id"]))
        assert operator.servers() == {"web-1"}
        assert site.in_haproxy() == {"web-1": "UP"}
        site.restart_balancer()
        eventually(lambda: "phase" in operator.status(), TIMEOUT, "an answer")
        assert "rolled back to change" in operator.run_command("status", code=3)
        assert operator.servers() == {"web-1"}

        assert operator.run_command("unfreeze") == "unfrozen\n"
        eventually(lambda: len(site.in_haproxy()) == 3, TIMEOUT, "all servers after the release")
        assert operator.run_command("release") == "not frozen, so there is nothing to unfreeze\n"

        site.kill("web-3")
        eventually(lambda: operator.servers() == {"web-1", "web-2"}, TIMEOUT, "web-3 is out")
        assert "frozen: run 'gossip-lb unfreeze'" in operator.run_command("rollback")
        assert operator.servers() == {"web-1", "web-2", "web-3"}
        (row,) = [row for row in operator.status()["servers"] if row["notes"]]
        assert (row["name"], row["gossip"], row["notes"][0]) == ("web-3", "failed", "not in the plan")
        assert row["haproxy"] != "DRAIN"
        assert "there is no change '99'" in operator.run_command("rollback", "99", code=2)
