"""The judge of traffic beside plain HAProxy, on simulated servers that can be overloaded."""

import pytest
from msgspec.structs import replace

from benchmarks.overload.scenario import Balance, Fault, Host, Scenario, generate
from benchmarks.overload.world import MAX_LOSS, World, gain
from lb.policy.traffic.states import State, Trigger

BROKEN = Host(fault=Fault.ERRORS)


def site(first, load, hosts=4, seconds=120, **options):
    peer = Host(max_queue=first.max_queue)
    return Scenario(hosts=(first, *[peer] * (hosts - 1)), loads=((seconds, load),), **options)


def changes(world):
    return [event.change for _, event in world.events if State.EJECTED in (event.before, event.after)]


@pytest.mark.parametrize(("hosts", "load"), [(2, 0.7), (4, 0.9), (4, 0.78)])
def test_peers_that_cannot_carry_the_load_get_the_broken_server_back(hosts, load):
    world = World(site(BROKEN, load, hosts)).run()
    assert world.failed() < 100 / hosts
    assert 0 < changes(world).count(Trigger.OVERLOAD) < 10


def test_the_model_shows_the_outage_if_the_broken_server_stays_drained():
    world = World(site(BROKEN, 0.9), has_judge=False)
    first, second, *_ = world.proxy.servers.values()
    first.is_drained = True
    assert world.run().failed(since=60) == 100
    assert second.errors == 0


def test_at_half_load_a_broken_server_fails_under_one_percent():
    assert World(site(BROKEN, 0.5)).run().failed() < 1


def test_peers_that_reject_the_extra_load_get_a_useful_server_back():
    assert gain(site(Host(fault=Fault.ERRORS, share=0.2, max_queue=4), 0.85, hosts=2)) > -MAX_LOSS


def test_an_ejection_lasts_if_the_peers_reject_far_less_than_the_server_failed():
    assert gain(site(Host(fault=Fault.ERRORS, max_queue=6), 0.75)) > 15


def test_a_broken_server_is_ejected_again_within_a_minute_after_a_peak():
    world = World(Scenario(hosts=(BROKEN, Host()), loads=((300, 0.8), (400, 0.3)))).run()
    assert world.failed(200, 300) > 40
    assert world.failed(since=360) < 2


@pytest.mark.parametrize(("begins", "warm_after"), [(0, 100), (10, 100), (10, 450)])
def test_a_cold_server_warms_up(begins, warm_after):
    world = World(site(Host(fault=Fault.COLD, begins=begins, warm_after=warm_after), 0.5, seconds=200)).run()
    cold, *_ = world.proxy.servers.values()
    assert cold.application.received > 2 * warm_after
    assert not cold.is_drained


def test_requests_that_pile_up_during_a_warm_up_do_not_count_against_the_server():
    cold, peer = Host(workers=4, fault=Fault.COLD, begins=10, slowdown=20, warm_after=400), Host(workers=4)
    world = World(Scenario(hosts=(cold, peer, peer), loads=((50, 0.3),), client_timeout=30)).run()
    assert changes(world) == [Trigger.FAILS, Trigger.WARM_UP, Trigger.FALLS_BEHIND]
    warm_up_ended = next(time for time, event in world.events if event.before is State.SPARED)
    _, ejection = world.events[-1]
    assert ejection.evidence.since >= warm_up_ended


def test_one_client_with_a_cookie_ejects_no_server():
    assert changes(World(site(Host(), 0.3, balance=Balance.COOKIE, bad_client=0.3)).run()) == []


def test_health_checks_may_shed_a_load_that_the_servers_never_catch_up_with():
    assert gain(site(Host(), 1.2, hosts=2, checks_queue=True, client_timeout=10)) > -MAX_LOSS


def test_new_requests_avoid_a_frozen_host():
    assert gain(site(Host(fault=Fault.FROZEN, begins=5, ends=15), 0.5, seconds=20)) > 3


def test_the_old_requests_of_a_repaired_server_do_not_eject_it_again():
    world = World(site(Host(fault=Fault.HANGS, begins=5, ends=15), 0.5, seconds=50)).run()
    assert changes(world) == [Trigger.SERVES_NOTHING, Trigger.RETRY]


@pytest.mark.parametrize(
    ("scenario", "is_overloaded"),
    [
        pytest.param(site(Host(), 0.9, hosts=2), False, id="a high load"),
        pytest.param(site(Host(), 0.5, hosts=2, long_polls=0.3), False, id="long polls"),
        pytest.param(site(Host(), 1.2, hosts=2), True, id="growing queues"),
        pytest.param(site(Host(max_queue=100), 1.2, hosts=2), True, id="full queues"),
    ],
)
def test_a_backend_is_overloaded_while_requests_wait_longer_than_usual(scenario, is_overloaded):
    assert bool(World(scenario).run().judge.report.overloaded) is is_overloaded


def test_a_server_that_its_own_sessions_overload_is_not_ejected():
    scenario = site(Host(), 0.7, balance=Balance.COOKIE, bad_client=0.5)
    assert changes(World(scenario).run()) == []


@pytest.mark.parametrize(
    "seed",
    [44, 200, 311],
    ids=["peers near their capacity", "queues that grow slowly", "a last peer that has failed too"],
)
def test_the_judge_does_no_harm_with(seed):
    assert gain(generate(seed)) > -MAX_LOSS


def with_slow_host(load, hosts, workers=4, seconds=60, ends=1000, **options):
    slow, peer = Host(workers=workers, slowdown=20, begins=5, ends=ends), Host(workers=workers)
    return Scenario(
        hosts=(slow, *[peer] * (hosts - 1)), loads=((seconds, load),), client_timeout=30, **options
    )


@pytest.mark.parametrize(("hosts", "workers"), [(2, 4), (2, 1), (10, 2)])
def test_a_slow_host_fails_under_one_percent_and_returns_after_its_recovery(hosts, workers):
    world = World(with_slow_host(0.3, hosts, workers, seconds=130, ends=60)).run()
    assert world.failed(5, 60) < 1
    assert Trigger.FALLS_BEHIND in changes(world)
    assert not any(each.is_drained for each in world.proxy.servers.values())
    assert not world.judge.report.backlogs


def test_a_slow_host_costs_no_more_at_a_load_that_its_peers_cannot_carry():
    assert gain(with_slow_host(0.85, hosts=3, workers=2)) >= 0


@pytest.mark.parametrize("balance", [Balance.ROUND_ROBIN, Balance.COOKIE, Balance.SOURCE])
def test_a_backlog_is_reported_whether_or_not_its_server_is_ejected(balance):
    world = World(with_slow_host(0.3, hosts=3, seconds=15, balance=balance)).run()
    assert [name.server for name in world.judge.report.backlogs] == ["web-1"]
    assert bool(changes(world)) is (balance is Balance.ROUND_ROBIN)


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(site(Host(), 1.2, hosts=2, seconds=60), id="uniform overload"),
        pytest.param(site(Host(), 0.3, hosts=2, slow_pages=0.05), id="one slow URL"),
        pytest.param(site(Host(), 0.3, hosts=2, seconds=60, long_polls=0.5), id="long polls"),
    ],
)
def test_no_server_is_ejected_as_slow_with(scenario):
    assert changes(World(scenario).run()) == []


def with_new_host(seed, seconds=45, **slowness):
    """A third host joins at second 10, and is slow from its start."""
    new, peer = Host(workers=4, fault=Fault.COLD, share=0, begins=10, **slowness), Host(workers=4)
    return Scenario(hosts=(new, peer, peer), loads=((10 + seconds, 0.3),), client_timeout=30, seed=seed)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    "warm_up",
    [
        {"slowdown": 15, "ends": 20, "speeds_up": True},
        {"slowdown": 8, "ends": 40, "speeds_up": True},
        {"slowdown": 8, "ends": 20},
    ],
    ids=str,
)
def test_a_new_host_that_warms_up_is_not_ejected(warm_up, seed):
    world = World(with_new_host(seed, **warm_up)).run()
    assert (changes(world), world.failed()) == ([], 0)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("slowdown", [10, 20])
def test_a_host_that_is_slow_from_its_start_fails_under_one_percent(slowdown, seed):
    world = World(with_new_host(seed, slowdown=slowdown)).run()
    assert changes(world)[0] is Trigger.FALLS_BEHIND
    assert world.failed(since=10) < 1


def test_a_host_that_stays_a_little_too_slow_is_ejected_after_30_seconds():
    world = World(with_new_host(0, slowdown=5)).run()
    ejected_at = next(time for time, event in world.events if event.change is Trigger.FALLS_BEHIND)
    assert 10 + 30 <= ejected_at < 10 + 33


def test_a_slow_host_whose_health_checks_time_out_does_not_become_new_again():
    scenario = replace(with_new_host(0, slowdown=4), loads=((150, 0.45),), checks_queue=True)
    assert Trigger.FALLS_BEHIND in changes(World(scenario).run())


def test_a_new_host_is_not_judged_by_its_first_few_responses():
    world = World(with_new_host(0, slowdown=30)).run()
    event_time, event = next(each for each in world.events if each[1].change is Trigger.FALLS_BEHIND)
    assert event_time - event.evidence.since >= 3
