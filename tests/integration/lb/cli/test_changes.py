"""``gossip-lb plan``, ``history`` and ``diff``, against a real HAProxy and a real cluster."""

import json

import pytest

from lb.cli.format_changes import format_diff, format_history, format_plan
from tests.integration.lb.cli.cli_runner import CliRunner
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import eventually


@pytest.mark.haproxy
def test_history_and_diff_show_each_change_with_its_reason(tmp_path, capsys):
    with Site(tmp_path) as site:
        balancer = site.add_balancer(flags={"min-reload-interval": "0.5s"})
        run_command = CliRunner(balancer.config, capsys).run_command
        site.add_host(application=STATIC)
        eventually(lambda: "web-1 arrived" in run_command("history"), TIMEOUT, "the first change")
        site.add_host(application=STATIC)
        eventually(
            lambda: "web-2 arrived" in run_command("history"), TIMEOUT, "the last change in the history"
        )
        *_, last = json.loads(run_command("history", "--format=json"))["changes"]
        logged = f"event=lb.swap id={last['id']} "
        eventually(lambda: logged in balancer.log(), TIMEOUT, "the same ID in the log")
        change = run_command("diff", str(last["id"]))
        assert "\n+    server web-2 " in change
        assert "\n-    server" not in change
        assert "LB_DIGEST" not in "".join(line for line in change.splitlines() if line[:1] in "+-")
        backwards = run_command("diff", str(last["id"]), "1")
        assert "\n-    server web-2 " in backwards
        assert "\n+    server" not in backwards
        nothing = "No changes pending.\n"
        eventually(lambda: run_command("plan") == nothing, TIMEOUT, "the last change in effect")
        assert "there is no change '99': see 'gossip-lb history'" in run_command("diff", "99", code=2)


def test_history_names_a_member_with_several_services_once():
    reason = "web-3 arrived, web-3 arrived; web-1 arrived, web-1 arrived"
    text = format_history({"changes": [{"id": 1, "at": 0, "reason": reason}]})
    assert text.endswith("  web-3 arrived, web-1 arrived")


NO_PLAN = {
    "decided": "",
    "problem": "",
    "changes": [],
    "seconds": 0,
    "diff": "",
    "unapplied_edit": "",
    "frozen": False,
}


def test_untrusted_names_and_file_contents_are_escaped():
    change = {"id": 1, "at": 0, "reason": "web-\udcff\x1b[2J arrived\n2 forged", "digest": ""}
    assert len(format_history({"changes": [change]}).splitlines()) == 1
    assert format_diff({"diff": "+\tlog \x1b[2J\r"}) == "+\tlog \\x1b[2J\\r"
    coming = {"member": "a\nb", "reason": "failed", "successor": ""}
    response = NO_PLAN | {"changes": [coming], "seconds": 2.5}
    assert format_plan(response).splitlines()[0] == "in about 2.5 s: a b failed"


def test_plan_names_an_edit_of_the_settings_that_is_not_in_effect():
    assert format_plan(NO_PLAN) == "No changes pending."
    text = format_plan(NO_PLAN | {"unapplied_edit": "lb.toml has changes"})
    assert text == "note: lb.toml has changes\nNo other changes pending."
