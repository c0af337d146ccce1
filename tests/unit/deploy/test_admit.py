"""``gossip admit`` on a virtual clock."""

import pytest

from gossip.agent.unchecked import with_unchecked
from gossip.deploy.outcome import RolloutError
from gossip.deploy.ready import SoakFailedError
from gossip.deploy.soak import MAX_EXTENSION
from gossip.drain.comparison import Attempts
from gossip.drain.hold_query import Counters, Question, Report, Verdict
from gossip.drain.holds import Kind, Target
from tests.unit.deploy.admission import FIRST, LAST, SECOND, admit
from tests.unit.deploy.virtual_host import API, WEB, VirtualHost, hold

UNCHECKED = with_unchecked(WEB | API, [Target("web"), Target("api")])


@pytest.mark.parametrize("services", [(), ("web",)])
def test_hold_ends_only_when_the_check_passes(services):
    host = VirtualHost(UNCHECKED)
    host.broken = {80}
    with pytest.raises(RolloutError):
        admit(host, *services)
    assert host.tags == UNCHECKED
    host.broken = set()
    admit(host, *services)
    assert host.tags == WEB | API


def test_ready_leaves_the_hold():
    host = VirtualHost(UNCHECKED)
    admit(host, replacement=None)
    assert host.tags == UNCHECKED


def test_container_that_started_without_the_hold_gets_a_warning_although_its_check_fails():
    host = VirtualHost()
    host.broken = {80}
    with pytest.raises(RolloutError):
        admit(host)
    assert "serves clients before its check" in "".join(host.lines)


def test_labelled_container_inherits_no_drain_and_ends_no_other_hold():
    host = VirtualHost(with_unchecked({"svc.web": "80 81 82"}, [Target("web", "80"), Target("web", "81")]))
    host.set_hold(hold("running", targets=("web=80", "web=82"), kind=Kind.DRAIN))
    admit(host, "web=80")
    assert [each.services for each in host.holds] == ["web=82", "web=81"]


def test_container_whose_agent_restarts_during_the_soak_is_rejected():
    host = VirtualHost(UNCHECKED)
    host.at(5, tags=UNCHECKED)
    with pytest.raises(RolloutError, match="restarted"):
        admit(host, soak=10)


def soak_time(step, counters_at, **fields):
    host = VirtualHost()
    host.reports[Question.USE] = lambda _: Report(
        Verdict.YES, counters={"web": counters_at(int(host.time))}, **fields
    )
    admit(host, replacement=step, soak=10)
    return host.time


@pytest.mark.parametrize(
    ("counters_at", "fields", "waiting"),
    [
        (lambda time: Counters(peer_responses=time), {}, [FIRST]),
        (lambda _: Counters(before=Attempts(5)), {"is_sticky": True, "has_clients": True}, [LAST]),
        (lambda _: Counters(), {"is_sticky": True, "has_clients": True}, [LAST]),
        (lambda _: Counters(before=Attempts(5)), {"is_sticky": True}, []),
    ],
)
def test_update_waits_for_traffic_at_most_once(counters_at, fields, waiting):
    times = {step: soak_time(step, counters_at, **fields) for step in (FIRST, SECOND, LAST)}
    assert [step for step, time in times.items() if time > MAX_EXTENSION] == waiting


@pytest.mark.parametrize("step", [FIRST, SECOND, LAST])
def test_every_soak_waits_for_a_release_that_hangs_or_fails_its_few_requests(step):
    before = Attempts(100)
    with pytest.raises(SoakFailedError, match="responded to none"):
        soak_time(step, lambda _: Counters(before=before), has_clients=True, requests=3)
    with pytest.raises(SoakFailedError, match="5xx"):
        soak_time(step, lambda time: Counters(time // 2, time // 6, before=before), has_clients=True)


@pytest.mark.parametrize(("until", "is_shown"), [(7, False), (99, True)])
def test_load_balancers_warning_is_shown_if_it_lasts_until_the_end_of_the_soak(until, is_shown):
    host = VirtualHost()
    host.reports[Question.USE] = lambda _: Report(Verdict.YES, warning="stay" * (5 < host.time < until))
    admit(host, soak=10)
    assert ("warning: lb: stay" in host.lines) is is_shown
