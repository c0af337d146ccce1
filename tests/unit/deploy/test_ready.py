"""``gossip ready`` on a virtual clock."""

import pytest

from gossip.deploy.host import AgentLostError, ProbeResult
from gossip.deploy.outcome import RolloutError
from gossip.deploy.ready import CONFIRM_TIME, Confirmation, Probe, SoakFailedError, ready, still_ready
from gossip.drain import protocol
from gossip.drain.health_query import HEALTH
from gossip.drain.hold_query import Question, Report, Verdict
from tests.unit.deploy.virtual_host import API, WEB, YES, VirtualHost

BALANCER = {protocol.TAG: protocol.VERSION, protocol.ROLE: protocol.BALANCER}


@pytest.fixture
def host():
    return VirtualHost()


def check(host, *services, wait=0.0, **options):
    return host.run(ready, *services, up_timeout=wait, **options)


def check_again(host, earlier, **options):
    return host.run(lambda host, options: still_ready(host, earlier, options.up_timeout), **options)


@pytest.mark.parametrize("version", [2, protocol.VERSION])
def test_member_in_rotation_is_ready_and_keeps_its_tags(version):
    host = VirtualHost(WEB | API, version)
    assert check(host).message == "api, web in rotation at lb"
    assert (host.tags, host.events) == (WEB | API, [])


@pytest.mark.parametrize(
    ("report", "reason"),
    [
        (None, "no response"),
        (Report(Verdict.UNHEALTHY, "health check: 500"), "health check: 500"),
        (Report(Verdict.PENDING, "it is still drained"), "it is still drained"),
        (Report(Verdict.WITHHELD, "an operator has drained it"), "an operator has drained it"),
    ],
)
def test_every_load_balancer_must_have_the_server_in_rotation(host, report, reason):
    host.add_balancer("lb-2")
    host.reports[Question.USE] = lambda name: report if name == "lb-2" and host.time < 20 else YES
    with pytest.raises(RolloutError, match=rf"web not in rotation \(lb-2: {reason}\)"):
        check(host)
    assert CONFIRM_TIME <= host.time < 20
    assert check(host, wait=60).message == "web in rotation at lb, lb-2"


def test_one_load_balancer_must_have_the_server(host):
    host.add_balancer("lb-2")
    host.reports[Question.USE] = lambda name: YES if name == "lb" else Report(Verdict.NOT_MINE)
    assert check(host).message == "web in rotation at lb"
    host.reports[Question.USE] = Report(Verdict.NOT_MINE)
    with pytest.raises(RolloutError, match="lb: has no such server"):
        check(host)


def test_member_without_a_running_load_balancer_is_not_ready():
    host = VirtualHost(version=None)
    with pytest.raises(RolloutError, match="has not joined any other member"):
        check(host)
    host.add_host("web-2")
    with pytest.raises(RolloutError, match="has no gossip-lb load balancer"):
        check(host)
    host.add_balancer("lb", status="failed")
    with pytest.raises(RolloutError, match="no load balancer responds"):
        check(host, wait=30)


def test_replaced_load_balancer_is_ignored_unless_all_are_required(host):
    host.add_balancer("old", status="left")
    assert check(host).message == "web in rotation at lb"
    with pytest.raises(RolloutError, match=r"old \(left\) cannot be asked"):
        check(host, require_all_balancers=True)


def test_wait_covers_the_start_of_the_agent_the_join_the_service_and_its_port():
    host = VirtualHost({}, version=None)
    host.is_agent_up, host.broken = False, {80}
    with pytest.raises(AgentLostError):
        check(host)
    host.at(10, is_agent_up=True)
    host.at(20, lambda: host.add_balancer("lb"))
    host.at(30, tags=WEB)
    host.at(40, broken=set())
    assert check(host, wait=60).message == "web in rotation at lb"
    assert 40 <= host.time < 41


def test_named_instance_is_ready_although_another_instance_is_broken():
    host = VirtualHost({"svc.web": "80 82"})
    host.broken = {82}
    assert check(host, "web=80").message == "web=80 in rotation at lb"
    with pytest.raises(RolloutError, match=r"^web: refused$"):
        check(host)
    with pytest.raises(RolloutError, match="has no instance 83"):
        check(host, "web=83")


def test_server_that_turns_unhealthy_fails_the_soak(host):
    host.reports[Question.USE] = lambda _: YES if host.time < 20 else Report(Verdict.UNHEALTHY, "503")
    assert check(host, soak=10).message == "web in rotation at lb"
    with pytest.raises(SoakFailedError, match="the soak failed: lb: 503"):
        check(host, soak=20)


def test_later_checks_need_neither_the_load_balancers_nor_the_agent(host):
    host.reports[Question.SERVERS] = Report(Verdict.YES, check_headers=(("Host", "shop"),))
    earlier = check(host, check=("/health",))
    host.is_agent_up, host.probes = False, []
    check_again(host, earlier, check=("/health",))
    assert host.probes == [(("10.0.0.1", 80), "/health", {"Host": "shop"})]
    host.broken = {"/health"}
    for host.is_agent_up in (False, True):
        with pytest.raises(RolloutError, match="refused"):
            check_again(host, earlier, check=("/health",))


def test_later_checks_follow_a_container_to_its_new_address():
    class Moved(VirtualHost):
        async def probe(self, endpoint, _check, _headers, _wait, _scope, _skips):
            return ProbeResult("" if endpoint == ("10.0.0.1", 80) else "no route")

    earlier = Confirmation("web in rotation at lb", "10.9.9.9", (Probe("10.9.9.9", 80, ("",), {}),))
    check_again(Moved(), earlier)


def test_load_balancer_is_ready_only_after_it_has_joined_and_added_the_servers():
    host = VirtualHost(BALANCER, version=None)
    host.add_host("web-2", status="failed")
    with pytest.raises(RolloutError, match="has not joined any other member"):
        check(host)
    host.add_host("web-3")
    host.reports[HEALTH] = lambda _: b"critical web: no servers\n" if host.time < 2 else b"ok web: 1 of 1\n"
    assert check(host).message == "load balancer web-1 has joined the cluster"
    assert 2 <= host.time < CONFIRM_TIME


def test_load_balancers_of_a_new_site_are_ready_without_any_server():
    host = VirtualHost(BALANCER)
    host.reports[HEALTH] = b"critical web: no servers\n"
    assert check(host).message == "load balancer web-1 has joined the cluster"
