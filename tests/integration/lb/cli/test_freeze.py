"""``gossip-lb freeze``, ``rollback`` and ``release``, against a real HAProxy and a real cluster."""

import json

import pytest

from tests.integration.lb.cli.cli_runner import Person
from tests.support.agents import eventually
from tests.support.lb_cluster import PATIENCE, balanced_site


@pytest.mark.haproxy
def test_nothing_changes_from_freeze_or_rollback_until_release(tmp_path, capsys):
    with balanced_site(tmp_path) as site:
        person = Person(tmp_path / "haproxy.cfg", capsys)
        site.add("web-1")
        site.add("web-2")
        eventually(lambda: "web-2 arrived" in person.say("history"), PATIENCE, "the second server")
        assert "frozen: 'gossip-lb release' goes on" in person.say("freeze")
        frozen = (tmp_path / "haproxy.cfg").read_bytes()
        site.start("web-3")
        eventually(lambda: "+    server web-3 " in person.say("plan"), PATIENCE, "the plan with web-3")
        assert "FROZEN for" in person.say("status", code=3)
        assert (tmp_path / "haproxy.cfg").read_bytes() == frozen

        *_, before, _last = json.loads(person.say("history", "--format=json"))["changes"]
        assert "web-1 arrived" in before["reason"]
        assert f"the file of change {before['id']} again" in person.say("rollback", str(before["id"]))
        assert person.servers() == {"web-1"}
        assert site.in_haproxy() == {"web-1": "UP"}
        site.restart_balancer()
        eventually(lambda: "phase" in person.status(), PATIENCE, "an answer")
        assert "went back to change" in person.say("status", code=3)
        assert person.servers() == {"web-1"}

        assert person.say("release") == "released\n"
        eventually(lambda: len(site.in_haproxy()) == 3, PATIENCE, "all servers after the release")
        assert person.say("release") == "it was not frozen\n"

        site.kill("web-3")
        eventually(lambda: person.servers() == {"web-1", "web-2"}, PATIENCE, "web-3 is out")
        assert "frozen: 'gossip-lb release' goes on" in person.say("rollback")
        assert person.servers() == {"web-1", "web-2", "web-3"}
        (row,) = [row for row in person.status()["servers"] if row["notes"]]
        assert (row["name"], row["gossip"], row["notes"][0]) == ("web-3", "failed", "not in the plan")
        assert row["haproxy"] != "DRAIN"
        assert "there is no change '99'" in person.say("rollback", "99", code=2)
