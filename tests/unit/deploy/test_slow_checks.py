"""``--check`` gives a slow page the command's remaining time."""

from math import inf

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.manual import drain, undrain
from gossip.deploy.outcome import RolloutError
from gossip.deploy.ready import ready, still_ready
from gossip.drain.hold_query import Question, Report, Verdict
from gossip.system.http_check import RESPONSE_TIMEOUT
from tests.unit.deploy.virtual_host import API, WEB, VirtualHost

CHECK = {"check": ("/",), "up_timeout": 20}


@pytest.fixture
def host():
    made = VirtualHost()
    made.response_times = {80: 8}
    return made


def test_slow_page_passes_a_deploy_and_an_undrain(host):
    assert [host.run(each, **CHECK).exit_code for each in (deploy, drain, undrain)] == [0, 0, 0]
    assert not host.holds


def test_slow_service_that_a_failed_command_has_not_touched_returns_to_rotation(host):
    host.time, host.exit_code, host.replaces = 500, 1, set()
    assert host.run(**CHECK).drained == ()


def test_slow_page_passes_the_first_and_the_later_health_checks_only_with_wait(host):
    earlier = host.run(ready, **CHECK)
    for check in (ready, lambda host, options: still_ready(host, earlier, options.up_timeout)):
        host.run(check, **CHECK)
        with pytest.raises(RolloutError, match="no response: if it needs longer, raise --wait"):
            host.run(check, check=("/",), up_timeout=0)


def test_hung_service_fails_in_time_and_leaves_time_for_another_that_starts_late():
    host = VirtualHost(WEB | API)
    host.response_times, host.broken = {80: inf}, {81}
    host.at(5, broken=set())
    outcome = host.run(**CHECK)
    assert outcome.drained == ("web",)
    assert "no response after 20 s: if it needs longer, raise --up-timeout" in outcome.message
    assert outcome.phases["check"] <= 20 + RESPONSE_TIMEOUT


def test_hung_service_leaves_time_for_the_check_of_another_service():
    host = VirtualHost({"svc.api": "81", "svc.web": "80"})
    host.on_command = lambda: host.response_times.update({81: 1000, 80: 10})
    assert host.run(deploy, check=("/",), up_timeout=60).drained == ("api",)


@pytest.mark.parametrize(
    ("up_timeout", "returns_at", "result"), [(120, 60, "ok"), (1, 9, "ok"), (120, 180, "unconfirmed")]
)
@pytest.mark.parametrize("step", ["probe", "query"])
def test_check_waits_for_a_restarting_agent_until_its_deadline_but_at_least_ten_seconds(
    step, up_timeout, returns_at, result
):
    class Host(VirtualHost):
        def log(self, text):
            super().log(text)
            if text.startswith("check: waiting for" if step == "probe" else "check: lb: waiting"):
                self.is_agent_up = False
                self.reports.pop(Question.USE, None)
                self.at(self.time + returns_at, is_agent_up=True)

    host = Host()
    host.time = 500
    if step == "query":
        host.reports[Question.USE] = Report(Verdict.PENDING)
    assert host.run(deploy, up_timeout=up_timeout).result == result
