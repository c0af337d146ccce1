"""A host that fails alone leaves rotation, and a fault that all hosts share does no further harm."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lb.haproxy.backend.waiting.plan import MAX_DEFAULT_WAIT
from tests.e2e.traffic.shop import (
    BROKEN,
    CAPACITY,
    FAULTS,
    FEW_THREADS,
    HOSTS,
    LONG_OUTAGE,
    MAX_UNAVAILABLE,
    ROLLOUT_TIMEOUT,
    SHORT_OUTAGE,
    Shop,
    open_shop,
)
from tests.support.load import MAX_STALL, REQUEST_TIMEOUT, Http, Traffic
from tests.support.site import TIMEOUT, Balancer, Host
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.needs("redis-server"), pytest.mark.timeout(900)]
soak, system = pytest.mark.soak, pytest.mark.system

RATE = 50
ROLLOUTS = 20
OUTAGE_STALL = {SHORT_OUTAGE: MAX_STALL, LONG_OUTAGE: MAX_DEFAULT_WAIT}
"""While the database is down, no server is UP, so requests wait on purpose."""


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with open_shop(tmp_path) as opened:
        yield opened


def ever_ejected(shop: Shop, balancer: Balancer) -> set[Host]:
    lines = [line for line in balancer.log().splitlines() if "server ejected" in line]
    return {host for host in shop.site.hosts if any(host.name in line for line in lines)}


def wait_for_ejection(balancer: Balancer, host: Host) -> None:
    def is_ejected() -> bool:
        return host.address not in balancer.in_rotation() and "ejected" in balancer.status()

    eventually(is_ejected, 2 * TIMEOUT, balancer.status)


@pytest.mark.parametrize(
    "fault", [pytest.param(fault, marks=system if fault == "answers-500" else soak) for fault in FAULTS]
)
def test_failing_host_is_ejected_and_returns_after_its_repair(shop: Shop, fault: str) -> None:
    host = shop.site.hosts[0]
    with shop.load(RATE, max_stall=REQUEST_TIMEOUT if fault == "hangs" else MAX_STALL) as load:
        load.wait_for(RATE)
        host.inject(fault)
        for balancer in shop.site.balancers:
            wait_for_ejection(balancer, host)
        host.repair()
        shop.wait_until_served(load, time.time(), host)
        shop.site.wait_until_idle()
        assert not any(exchange.problem for exchange in load.wait_for(RATE))
    for balancer in shop.site.balancers:
        assert ever_ejected(shop, balancer) == {host}


@soak
@pytest.mark.parametrize("afterwards", ["restarts", "stays-dead"])
def test_ejected_host_returns_although_gossip_lb_is_killed(shop: Shop, afterwards: str) -> None:
    host = shop.site.hosts[0]
    with shop.load(RATE) as load:
        host.inject("answers-500")
        for balancer in shop.site.balancers:
            wait_for_ejection(balancer, host)
            balancer.kill_daemon()
        host.repair()
        if afterwards == "restarts":
            for balancer in shop.site.balancers:
                balancer.start_daemon()
        shop.wait_until_served(load, time.time(), host)
        assert not any(exchange.problem for exchange in load.wait_for(RATE))


@pytest.mark.parametrize(
    ("release", "seconds"),
    [
        pytest.param("answers-500", SHORT_OUTAGE, marks=system),
        pytest.param("answers-500", LONG_OUTAGE, marks=soak),
        pytest.param("crashes", SHORT_OUTAGE, marks=soak),
        pytest.param("crashes", LONG_OUTAGE, marks=soak),
    ],
)
def test_database_outage_does_not_spread_a_bad_release(shop: Shop, release: str, seconds: int) -> None:
    with shop.load(RATE, max_stall=OUTAGE_STALL[seconds]) as load:
        outage = shop.roll_out_with_outage(load, release, seconds)
        assert len(shop.reached(release)) == MAX_UNAVAILABLE, shop.report(release)
        assert outage.exit_codes == [124] * HOSTS, shop.report(release)
        # During a long outage, the bad host is a fallback. While it is only DOWN, its next check may pass.
        expected = {host.name: "MAINT" if host in shop.reached(release) else "UP" for host in shop.site.hosts}
        eventually(
            lambda: all(each.servers() == expected for each in shop.site.balancers),
            TIMEOUT,
            lambda: shop.report(release),
        )
        assert not any(exchange.problem for exchange in load.wait_for(RATE))


@soak
@pytest.mark.parametrize("seconds", [SHORT_OUTAGE, LONG_OUTAGE])
def test_site_recovers_from_a_database_outage_during_a_good_rollout(shop: Shop, show, seconds: int) -> None:
    with shop.load(RATE, max_stall=OUTAGE_STALL[seconds]) as load:
        outage = shop.roll_out_with_outage(load, "good", seconds)
        show(outage)
        assert outage.reached_meanwhile == MAX_UNAVAILABLE, shop.report("good")
        eventually(lambda: len(shop.site.hosts_out()) <= MAX_UNAVAILABLE, what=lambda: shop.report("good"))
        assert not any(exchange.problem for exchange in load.wait_for(RATE))


@soak
@pytest.mark.timeout(1800)
def test_url_that_is_broken_on_all_hosts_fails_no_other_request_and_no_rollout(shop: Shop, show) -> None:
    with shop.load(RATE, broken_share=0.2) as load:
        load.wait_for(10 * RATE)
        for number in range(ROLLOUTS):
            release = f"v{number}"
            codes = [deploy.wait(ROLLOUT_TIMEOUT) for deploy in shop.start_rollout(release, "--soak=2s")]
            assert codes == [0] * HOSTS, shop.report(release)
    show(load)
    assert {exchange.kind for exchange in load.failures} == {BROKEN}
    assert not any(ever_ejected(shop, balancer) for balancer in shop.site.balancers)


@soak
@pytest.mark.parametrize("oddity", ["is-slow", "answers-404"])
def test_host_that_is_only_different_is_not_ejected(shop: Shop, oddity: str) -> None:
    host = shop.site.hosts[0]
    with shop.load(RATE) as load:
        load.wait_for(RATE)
        host.inject(oddity)
        load.wait_for(15 * RATE)
    assert host.faulty_requests()
    assert not any(ever_ejected(shop, balancer) for balancer in shop.site.balancers)


@soak
def test_long_polls_eject_no_host(shop: Shop) -> None:
    traffic = [Traffic("poll", 10, Http(path="/12")), Traffic("GET", 2, Http())]
    with shop.site.load(traffic, timeout=REQUEST_TIMEOUT, max_stall=12 + MAX_STALL) as load:
        load.wait_for(200)
    assert load.problems == {}
    assert not any(ever_ejected(shop, balancer) for balancer in shop.site.balancers)


@soak
def test_ejection_at_a_peak_does_no_more_harm_than_plain_haproxy(tmp_path_factory, show) -> None:
    utilization, seconds = 0.9, 120
    with (
        open_shop(tmp_path_factory.mktemp("ours"), FEW_THREADS) as ours,
        open_shop(tmp_path_factory.mktemp("plain"), FEW_THREADS) as plain,
    ):
        plain.remove_gossip()
        with ours.load_at(utilization) as our_load, plain.load_at(utilization) as plain_load:
            our_load.wait_for(RATE)
            for each in (ours, plain):
                each.site.hosts[0].inject("fails-fast")
            our_load.wait_for(round(seconds * utilization * CAPACITY))
        show(f"gossip-lb: {our_load}; plain HAProxy: {plain_load}")
        our_share, plain_share = (len(load.failures) / len(load.exchanges) for load in (our_load, plain_load))
        assert our_share <= plain_share + 0.05, ours.site.balancers[0].log()

        with ours.load_at(0.4):  # the peak is over
            for balancer in ours.site.balancers:
                wait_for_ejection(balancer, ours.site.hosts[0])
