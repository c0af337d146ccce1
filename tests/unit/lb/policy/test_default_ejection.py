"""With default settings, only a server that serves nothing is ejected, and healthy sites lose nothing."""

from math import inf

import pytest

from benchmarks.overload.scenario import Balance, Fault, Host, Scenario
from benchmarks.overload.world import MAX_LOSS, World
from gossip.drain.thresholds import SILENCE_TIME
from lb.policy.traffic.ejection import BACKOFF
from lb.policy.traffic.inputs import Affinity, BackendRules, Eject
from lb.policy.traffic.report import Kept
from lb.policy.traffic.states import State, Trigger
from tests.unit.lb.policy.judged_site import Site, fall_behind
from tests.unit.lb.queries.harness import DOWN, UP


def default_site(affinity=Affinity.NONE, rate=30, servers=3, **options):
    site = Site(servers, rate=rate, **options)
    site.rules = {"web": BackendRules(eject=Eject.DEAD, affinity=affinity)}
    site.run(5)
    return site


def three_hosts(first, load, seconds=90, **options):
    return Scenario(hosts=(first, Host(), Host()), loads=((seconds, load),), **options)


def ejections(scenario):
    events = World(scenario, eject=Eject.DEAD).run().events
    return [event for _, event in events if event.after is State.EJECTED]


@pytest.mark.parametrize("fault", [Fault.ERRORS, Fault.LATE_ERRORS, Fault.HANGS])
@pytest.mark.parametrize("load", [0.15, 0.4])
def test_a_dead_server_fails_under_three_percent_after_15_seconds(fault, load):
    world = World(three_hosts(Host(fault=fault, begins=5), load), eject=Eject.DEAD).run()
    assert world.failed(since=5 + 15) < 3


@pytest.mark.parametrize("was_running", [False, True], ids=["new host", "restart"])
def test_a_server_that_is_dead_from_its_start_fails_under_three_percent_after_15_seconds(was_running):
    site = Site(3, rate=30)
    site.rules = {"web": BackendRules(eject=Eject.DEAD)}
    site.run(5 if was_running else 0)
    site.show("a", DOWN)
    site.run(1)
    site.show("a", UP)
    site.errors = {"a": 1}
    site.run(15)
    sent, failed = site.sent, site.failed
    site.run(45)
    assert site.failed - failed < 0.03 * (site.sent - sent)


@pytest.mark.parametrize("load", [0.15, 0.5])
def test_a_cold_server_that_serves_some_requests_warms_up(load):
    cold = Host(fault=Fault.COLD, begins=10, warm_after=450)
    world = World(three_hosts(cold, load, seconds=250), eject=Eject.DEAD).run()
    server, *_ = world.proxy.servers.values()
    assert server.application.received > cold.warm_after
    assert not server.is_drained


@pytest.mark.parametrize("load", [0.5, 0.8])
def test_a_cold_server_that_serves_nothing_at_first_fails_no_more_requests_than_without_ejection(load):
    scenario = three_hosts(Host(fault=Fault.COLD, begins=10, share=3), load)
    judged, plain = (World(scenario, eject=eject).run() for eject in (Eject.DEAD, Eject.NEVER))
    assert judged.has_acted
    assert judged.failed() <= plain.failed()


@pytest.mark.parametrize(("servers", "ejected"), [(3, ""), (4, ""), (5, "a")])
def test_a_recovered_server_returns_at_once_if_its_backend_loses_a_quarter_of_the_servers(servers, ejected):
    site = default_site(rate=100, servers=servers)
    site.errors = {"a": 1}
    assert site.run(SILENCE_TIME + 1) == "a"
    site.errors = {}
    site.show("b", DOWN)
    assert site.run(1) == ejected


def test_each_loss_of_a_peer_gives_a_dead_server_one_try_and_no_longer_backoff():
    site = default_site()
    site.errors = {"a": 1}
    site.run(SILENCE_TIME + 1)
    for state in DOWN, UP, DOWN:
        site.show("b", state)
        assert site.run(3) == "a"
    assert site.changes == [Trigger.FAILS, *[Trigger.PEERS_LOST, Trigger.FAILS] * 2]
    site.errors = {}
    assert site.run(BACKOFF.initial) == ""


def test_a_return_for_min_servers_does_not_lengthen_the_backoff():
    site = default_site(min_backends=2)
    site.errors = {"a": 1}
    site.run(SILENCE_TIME + 1)
    for state in DOWN, UP, DOWN, UP:
        site.show("b", state)
        site.run(3)
    assert site.changes == [Trigger.FAILS, *[Trigger.NEEDED, Trigger.FAILS] * 2]
    site.errors = {}
    assert site.run(BACKOFF.initial) == ""


def test_a_dead_server_is_ejected_only_after_some_seconds_and_returns_after_its_repair():
    site = default_site()
    site.errors = {"a": 1}
    assert site.run(SILENCE_TIME - 1) == ""
    assert site.run(2) == "a"
    site.errors = {}
    assert site.run(BACKOFF.initial) == ""


@pytest.mark.parametrize("share", [0.4, 0.7])
def test_a_server_that_serves_some_requests_stays(share):
    site = default_site()
    site.errors = {"a": share}
    site.run(120)
    assert (site.changes, site.kept) == ([], {"a": Kept.PARTIAL})


def test_a_server_that_the_default_will_eject_is_not_called_partial():
    site = default_site()
    site.errors = {"a": 1}
    site.run(SILENCE_TIME - 1)
    assert site.kept == {"a": Kept.CONFIRMING}


def test_a_slow_server_stays():
    site = default_site()
    fall_behind(site, 20)
    assert (site.changes, site.kept) == ([], {"a": Kept.PARTIAL})


@pytest.mark.parametrize(("affinity", "ejected"), [(Affinity.SESSION, "a"), (Affinity.HASH, "")])
def test_an_ejection_never_moves_the_clients_of_other_servers(affinity, ejected):
    site = default_site(affinity)
    site.errors = {"a": 1}
    assert site.run(SILENCE_TIME + 2) == ejected
    assert site.kept == ({} if ejected else {"a": Kept.AFFINITY})


@pytest.mark.parametrize("balance", Balance)
@pytest.mark.parametrize("share", [1, 0.5], ids=["the only client", "a crawler"])
def test_one_client_that_gets_errors_on_a_quiet_site_ejects_no_server(balance, share):
    assert ejections(three_hosts(Host(), 0.03, seconds=300, balance=balance, bad_client=share)) == []


@pytest.mark.parametrize("fault", [{"errors": 1}, {"latency": inf}], ids=["errors", "hangs"])
@pytest.mark.parametrize("seconds_apart", [0, 2, 7])
def test_no_server_stays_ejected_in_a_database_outage(fault, seconds_apart):
    site = default_site()
    [(kind, value)] = fault.items()
    for name in "abc":
        getattr(site, kind)[name] = value
        site.run(seconds_apart)
    assert site.run(5) == ""
    assert bool(site.changes) is (seconds_apart > SILENCE_TIME)
    assert site.run(60) == ""


@pytest.mark.parametrize("seconds_apart", [0, 2, 7])
def test_servers_that_recover_one_by_one_fail_no_more_requests_and_all_return(seconds_apart):
    judged, plain = default_site(), default_site()
    plain.rules = {"web": BackendRules()}
    for site in judged, plain:
        site.errors = dict.fromkeys("abc", 1)
        site.run(30)
        for name in "abc":
            del site.errors[name]
            site.run(seconds_apart)
        assert site.run(BACKOFF.initial) == ""
    assert judged.failed <= plain.failed


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(three_hosts(Host(), 1.3), id="overload"),
        pytest.param(three_hosts(Host(max_queue=8), 1.3), id="one server sheds load"),
        pytest.param(three_hosts(Host(workers=1), 0.9), id="the smallest server is overloaded"),
        pytest.param(three_hosts(Host(), 0.3, long_polls=0.9), id="long polls"),
        pytest.param(three_hosts(Host(), 0.1, long_polls=0.9, balance=Balance.COOKIE), id="sticky polls"),
    ],
)
def test_no_server_is_ejected_with(scenario):
    assert ejections(scenario) == []


def test_peers_that_cannot_carry_the_load_get_a_dead_server_back():
    scenario = three_hosts(Host(fault=Fault.ERRORS), 0.9)
    judged, plain = (World(scenario, eject=eject).run() for eject in (Eject.DEAD, Eject.NEVER))
    assert Trigger.OVERLOAD in [event.change for _, event in judged.events]
    assert judged.failed() < plain.failed() + MAX_LOSS
