"""``gossip-lb drain`` and ``undrain`` apply to all load balancers and survive restarts."""

import pytest

from tests.integration.lb.cli.cli_runner import DETECTS_FAILURES, CliRunner
from tests.support.site import STATIC, TIMEOUT, Site
from tests.support.waiting import Retry, eventually


@pytest.mark.haproxy
@pytest.mark.system
def test_drain_persists_on_all_balancers_until_undrain(tmp_path, capsys):
    with Site(tmp_path) as site:
        balancer = site.add_balancer(flags=DETECTS_FAILURES)
        first = CliRunner(balancer.config, capsys)
        host, _ = site.add_hosts(2, DETECTS_FAILURES, application=STATIC)
        eventually(lambda: first.in_haproxy() == {"web-1": "UP", "web-2": "UP"}, TIMEOUT, "both servers")
        assert first.run_command("drain", "web-1") == "web-1 gets no new requests at lb-1\n"
        eventually(lambda: first.in_haproxy() == {"web-1": "DRAIN", "web-2": "UP"}, TIMEOUT, "the drain")
        assert "by an operator (run 'gossip-lb undrain" in " ".join(first.run_command("status").split())

        second = CliRunner(site.add_balancer(flags=DETECTS_FAILURES).config, capsys)
        eventually(
            lambda: second.in_haproxy() == {"web-1": "DRAIN", "web-2": "UP"}, TIMEOUT, "the drain at lb-2"
        )
        balancer.restart_daemon()
        eventually(lambda: "web-1" in first.in_haproxy(), TIMEOUT, "a response")
        assert first.in_haproxy()["web-1"] == "DRAIN"

        host.kill()
        absent = "drained by an operator, and currently not in HAProxy: web-1"
        eventually(lambda: absent in first.status_text(), TIMEOUT, "the failed server is out")
        host.start(STATIC)
        for runner in (first, second):
            eventually(lambda r=runner: r.in_haproxy().get("web-1") == "DRAIN", TIMEOUT, "the server is back")

        eventually(lambda: len(first.status()["servers"]) == 2, TIMEOUT, "both servers")
        assert "web-1 gets requests again at lb-2, lb-1" in second.run_command("undrain", "web-1")
        for operator in (first, second):
            eventually(
                lambda operator=operator: operator.in_haproxy().get("web-1") == "UP", TIMEOUT, "web-1 serves"
            )

        first.run_command("drain", "web-2")
        balancer.kill_daemon()
        eventually(
            lambda: "load balancer lb-1 has failed" in second.status()["headline"], TIMEOUT, "the failure"
        )
        assert "run: gossip force-leave lb-1" in second.status_text()
        assert "will get the command when back: lb-1" in " ".join(
            second.run_command("undrain", "web-2").split()
        )
        balancer.restart_daemon()
        eventually(lambda: first.in_haproxy().get("web-2") == "UP", TIMEOUT, "the command that lb-1 missed")
        assert "no member is called 'web-9'" in first.run_command("drain", "web-9", code=2)


@pytest.mark.haproxy
def test_commands_report_what_haproxy_does_at_each_balancer(tmp_path, capsys):
    with Site(tmp_path) as site:
        lb_1, lb_2 = site.add_balancer(), site.add_balancer()
        first, second = CliRunner(lb_1.config, capsys), CliRunner(lb_2.config, capsys)
        site.add_hosts(2, application=STATIC)
        site.wait_until_idle()

        def run_command(*words: str, code: int = 0) -> str:
            return " ".join(first.run_command(*words, code=code).split())

        lb_2.ask_haproxy("set weight web/web-2 0")
        assert run_command("drain", "web-1").startswith(
            "web-1 gets no new requests at lb-1 web-1 still gets requests at lb-2: its backend"
        )
        assert (first.in_haproxy()["web-1"], second.in_haproxy()["web-1"]) == ("DRAIN", "UP")
        run_command("drain", "web-2")
        assert second.in_haproxy()["web-1"] == "UP", "web-2 cannot be the last server there"
        assert "at lb-1 web-2 gets no requests at lb-2: its weight is 0" in run_command("undrain", "web-2")

        lb_1.ask_haproxy("set server web/web-1 state maint")
        assert "send 'set server web/web-1 state ready'" in run_command("undrain", "web-1")
        lb_1.ask_haproxy("set weight web/web-2 0")
        for attempt in Retry():
            with attempt:
                assert run_command("status", code=3).startswith(
                    "CRITICAL: web: 1 of 2 servers healthy, 1 drained, but none gets requests"
                )
        frozen = run_command("freeze")
        assert "no requests for web/web-1: it is in maintenance" in frozen
        assert "NO SERVER" in frozen
        assert run_command("drain", "lb-2").startswith("lb-2 has no server at lb-1, lb-2")
