"""``gossip-lb plan``, ``history`` and ``diff``, against a real HAProxy and a real cluster."""

import json

import pytest

from lb.cli import run
from lb.cli.format_changes import format_diff, format_history, format_plan
from tests.support.lb_cluster import TIMEOUT, balanced_site
from tests.support.waiting import eventually


@pytest.mark.haproxy
def test_history_and_diff_show_each_change_with_its_reason(tmp_path, capsys):
    def said(*words: str, code: int = 0) -> str:
        assert run([*words, f"--config-path={tmp_path / 'haproxy.cfg'}"]) == code
        output = capsys.readouterr()
        return output.err if code else output.out

    with balanced_site(tmp_path) as site:
        site.add("web-1")
        site.add("web-2")
        eventually(lambda: "web-2 arrived" in said("history"), TIMEOUT, "the last change in the history")
        *_, last = json.loads(said("history", "--format=json"))["changes"]
        logged = f"event=lb.swap id={last['id']} "
        eventually(lambda: logged in (tmp_path / "lb-1.log").read_text(), TIMEOUT, "the same ID in the log")
        change = said("diff", str(last["id"]))
        assert "\n+    server web-2 " in change
        assert "\n-    server" not in change
        assert "LB_DIGEST" not in "".join(line for line in change.splitlines() if line[:1] in "+-")
        backwards = said("diff", str(last["id"]), "1")
        assert "\n-    server web-2 " in backwards
        assert "\n+    server" not in backwards
        nothing = "No changes pending.\n"
        eventually(lambda: said("plan") == nothing, TIMEOUT, "the last change in effect")
        assert "there is no change '99': see 'gossip-lb history'" in said("diff", "99", code=2)


def test_history_names_a_member_with_several_services_once():
    reason = "web-3 arrived, web-3 arrived; web-1 arrived, web-1 arrived"
    text = format_history({"changes": [{"id": 1, "at": 0, "reason": reason}]})
    assert text.endswith("  web-3 arrived, web-1 arrived")


def test_untrusted_names_and_file_contents_are_escaped():
    change = {"id": 1, "at": 0, "reason": "web-\udcff\x1b[2J arrived\n2 forged", "digest": ""}
    assert len(format_history({"changes": [change]}).splitlines()) == 1
    assert format_diff({"diff": "+\tlog \x1b[2J\r"}) == "+\tlog \\x1b[2J\\r"
    coming = {"member": "a\nb", "reason": "failed", "successor": ""}
    response = {"decided": "", "problem": "", "changes": [coming], "seconds": 2.5, "diff": ""}
    assert format_plan(response).splitlines()[0] == "in about 2.5 s: a b failed"
