"""``gossip-lb plan``, ``history`` and ``diff``, against a real HAProxy and a real cluster."""

import json

import pytest

from lb.cli import run
from lb.cli.format_changes import tell_diff, tell_history, tell_plan
from tests.support.agents import eventually
from tests.support.lb_cluster import PATIENCE, balanced_site


@pytest.mark.haproxy
def test_changes_are_told_with_their_reasons_and_files(tmp_path, capsys):
    def said(*words: str, code: int = 0) -> str:
        assert run([*words, f"--config-path={tmp_path / 'haproxy.cfg'}"]) == code
        output = capsys.readouterr()
        return output.err if code else output.out

    with balanced_site(tmp_path) as site:
        site.add("web-1")
        site.add("web-2")
        eventually(lambda: "web-2 arrived" in said("history"), PATIENCE, "the last change in the history")
        *_, last = json.loads(said("history", "--format=json"))["changes"]
        logged = f"event=lb.swap id={last['id']} "
        eventually(lambda: logged in (tmp_path / "lb-1.log").read_text(), PATIENCE, "the same ID in the log")
        change = said("diff", str(last["id"]))
        assert "\n+    server web-2 " in change
        assert "\n-    server" not in change
        assert "LB_DIGEST" not in "".join(line for line in change.splitlines() if line[:1] in "+-")
        backwards = said("diff", str(last["id"]), "1")
        assert "\n-    server web-2 " in backwards
        assert "\n+    server" not in backwards
        nothing = "no change is due: 'gossip-lb status' names what is waited for\n"
        eventually(lambda: said("plan") == nothing, PATIENCE, "the last change in effect")
        assert "there is no change '99': see 'gossip-lb history'" in said("diff", "99", code=2)


def test_what_comes_from_members_or_files_stays_text():
    change = {"id": 1, "at": 0, "reason": "web-\udcff\x1b[2J arrived\n2 forged", "digest": ""}
    assert len(tell_history({"changes": [change]}).splitlines()) == 1
    assert tell_diff({"diff": "+\tlog \x1b[2J\r"}) == "+\tlog \\x1b[2J\\r"
    coming = {"member": "a\nb", "reason": "failed", "successor": ""}
    told = {"decided": "", "problem": "", "changes": [coming], "seconds": 2.5, "diff": ""}
    assert tell_plan(told).splitlines()[0] == "in about 2.5 s: a b failed"
