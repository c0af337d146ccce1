"""Tests ``gossip-lb status`` with a real HAProxy and cluster, and with malicious member names."""

import pytest

from lb.cli import run
from lb.cli.format_status import WIDTH, format_status, read_status
from lb.status.traffic_text import age_text
from tests.integration.lb.cli.cli_runner import DETECTS_FAILURES, CliRunner, metric
from tests.support.agents import free_block
from tests.support.forked import Forked
from tests.support.site import BALANCER, STATIC, TIMEOUT, Site
from tests.support.waiting import Retry, eventually

NOW = 1_700_000_000.0
SERVER = {
    "backend": "web",
    "name": "web-1",
    "member": "web-1",
    "address": "10.0.0.1:80",
    "gossip": "alive",
    "haproxy": "UP",
    "sessions": 3,
    "since": int((NOW - 90) * 1000),
    "notes": [],
}
BACKEND = {
    "name": "web",
    "severity": "ok",
    "summary": "1 of 1 serving",
    **dict.fromkeys(("servers", "healthy", "serving"), 1),
    **dict.fromkeys(("drained", "down", "responses_per_second", "errors_per_second"), 0),
    "routes": [],
}
RESPONSE = {
    "backends": [BACKEND],
    "phase": "observing",
    "since": int((NOW - 7200) * 1000),
    "waits_for": "",
    "remedy": "",
    "problem": "",
    "drifted": {},
    "verdict": "ok",
    "frozen": None,
    "drained": [],
    "servers": [SERVER],
    "changes": [],
    "digests": {"file": "ab", "worker": "ab", "plan": "ab"},
}


def text_of(response):
    return format_status(read_status(response), NOW)


def test_container_name_and_the_reason_for_no_order_are_shown_as_text():
    report = {"certificates": [], "problems": [], "uncovered_hosts": ["a"], "not_ordered": {"a": "no dot"}}
    text = text_of(RESPONSE | {"servers": [SERVER | {"container": "shop-1\x1b[2J"}], "certificates": report})
    assert "container shop-1" in text
    assert "\x1b" not in text
    assert "a: no dot" in text


@pytest.mark.haproxy
def test_healthy_server_of_a_failed_agent_is_explained_without_advising_a_command_on_its_host(
    tmp_path, capsys
):
    assert "Cannot reach gossip-lb" in CliRunner(tmp_path / "haproxy.cfg", capsys).run_command(
        "status", code=1
    )
    with Site(tmp_path) as site:
        balancer = site.add_balancer(flags={**DETECTS_FAILURES, "health-check": None})
        operator = CliRunner(balancer.config, capsys)
        _, host = site.add_hosts(2, DETECTS_FAILURES, application=STATIC)
        site.wait_until_idle()
        for attempt in Retry():
            with attempt:
                at_rest = " ".join(operator.run_command("status").split())
                assert "HAProxy runs the desired" in at_rest
                assert "web/web-1 added: arrived, reported by web-1" in at_rest
                assert (
                    "advice: no HTTP check in backend web: in [lb.backend.NAME], set health_check to"
                    in at_rest
                )
        assert (balancer.folder / ".lb.control").stat().st_mode & 0o777 == 0o600

        assert host.gossip("tags", "--set", "hold.a=deploy failed 1 1 api").returncode == 0
        eventually(lambda: "on web-2, roll back" in operator.status_text(), TIMEOUT, "the failed deploy")
        host.kill_daemon()
        for attempt in Retry():
            with attempt:
                text, response = operator.run_command("status", code=3), operator.status()
                assert response["phase"] == "held"
                assert "gossip force-leave" in text
                assert (
                    metric(balancer, "gossip_lb_held")
                    == metric(balancer, 'gossip_lb_phase{phase="held"}')
                    == 1
                )
                assert metric(balancer, 'gossip_lb_servers{haproxy="UP"}') == 2
    assert "if the host is gone for good, run: gossip force-leave web-2" in text
    assert "gossip undrain" not in text
    assert response["severity"] == "warning"
    assert "haproxy to report the servers DOWN" in response["waits_for"]
    kept = response["servers"][1]
    assert (kept["gossip"], kept["haproxy"], kept["notes"]) == ("failed", "UP", ["held: disputed"])
    assert kept["detail"] == "kept: its agent has failed, but the server passes its health check"


@pytest.mark.parametrize(
    ("command", "said"),
    [("status", ".lb.control"), ("stop-haproxy", "no haproxy that"), ("unmark", "has no gossip-lb markers")],
)
@pytest.mark.parametrize(
    "line", ['template = "/none"', '[[lb.haproxy.frontends]]\nname = "in"\nbackend = "nodes"']
)
def test_other_commands_ignore_settings_that_only_run_validates(tmp_path, capsys, command, said, line):
    (tmp_path / "lb.toml").write_text(f'[lb]\nconfig_path = "{tmp_path}/h.cfg"\n{line}\n')
    assert run([command, f"--lb-config={tmp_path}/lb.toml"]) == 1
    assert said in "".join(capsys.readouterr())


@pytest.mark.haproxy
def test_without_haproxy_the_status_is_broken(tmp_path, capsys):
    host = f"{free_block()}.1"
    paths = [f"--{name}={tmp_path / name}" for name in ("config-path", "master-socket", "admin-socket")]
    addresses = [f"--bind={host}", "--rpc-addr=", f"--listen={host}:8080", "--stats-bind="]
    with Forked([*BALANCER, "run", *paths, *addresses], tmp_path / "log") as balancer:
        try:
            eventually(lambda: run(["status", paths[0]]) == 4, TIMEOUT, "an answer")
        finally:
            balancer.terminate()
    assert "worker none" in capsys.readouterr().out


def test_a_hostile_or_long_name_forges_no_line_and_moves_no_column():
    forged = {**SERVER, "member": "a\n\x1b[2Jweb-2  alive", "detail": "disputed: \x1b[31m" + "x y " * 30}
    long = {**SERVER, "member": "n" * 100}
    lines = text_of({**RESPONSE, "servers": [SERVER, forged, long]}).splitlines()
    assert "\x1b" not in "".join(lines)
    assert [line for line in lines if len(line) > WIDTH] == ["  " + "n" * 100]
    (column,) = {line.index("alive   UP") for line in lines if "alive   UP" in line}
    assert [column] == [line.index("GOSSIP") for line in lines if "GOSSIP" in line]


def test_status_reports_differing_configuration_digests():
    response = {**RESPONSE, "digests": {"file": "a" * 64, "worker": "", "plan": "b" * 64}, "servers": []}
    assert f"DIFFERS: file {'a' * 12}, worker none, plan {'b' * 12}" in text_of(response)


def test_an_ordinary_change_is_no_difference_and_a_failed_render_is_not_the_desired_configuration():
    changing = text_of({**RESPONSE, "digests": {"file": "b", "worker": "a", "plan": "b"}})
    assert "a change is being applied" in changing
    finding = {"kind": "configuration", "subject": "", "text": "stuck", "severity": "warning"}
    findings = [finding | {"detail": "no render", "since": int(NOW - 30) * 1000}]
    stuck = text_of({**RESPONSE, "problem": "no render", "findings": findings})
    assert "note: no render (began 30 s ago)\n" in stuck
    assert "HAProxy runs an earlier configuration" in stuck


def test_ages_have_one_unit():
    response = [age_text(int((NOW - seconds) * 1000), NOW) for seconds in (-5, 119, 120, 7200, 200_000)]
    assert response == ["0 s", "119 s", "2 min", "2 h", "2 d"]
