"""A planned departure fails no request. A crash fails only the POSTs that the dead server had received."""

import pytest

from tests.e2e.departures.grid import ALL_CELLS, Cell, Cookie, Departure, cases, pairwise_cells
from tests.e2e.departures.trial import Trial

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(300)]

QUICK_CELLS = [
    Cell(Cookie.STICKY, Departure.CRASH),
    Cell(Cookie.STICKY, Departure.STOP),
    Cell(Cookie.PAGE, Departure.STOP, waits=True),
]
VARIANTS = {
    "reloads": (Cookie.STICKY, {"mode": "reload"}, []),
    "page_reloads": (Cookie.PAGE, {"mode": "reload"}, []),
    "leastconn": (Cookie.NONE, {}, ["balance leastconn"]),
    "static_algorithm": (Cookie.STICKY, {}, ["balance static-rr"]),
    "no_reuse": (Cookie.STICKY, {}, ["http-reuse never"]),
    "fast_checks": (Cookie.PAGE, {}, ["default-server downinter 50ms"]),
    "queue": (Cookie.STICKY, {}, ["default-server maxconn 34"]),
}
"""The cookie, the load balancer's flags and the backend's lines."""


@pytest.mark.parametrize(
    "cell", [*cases("quick", QUICK_CELLS), *cases("system", pairwise_cells()), *cases("soak", ALL_CELLS)]
)
def test_server_departs_and_returns_without_an_avoidable_failure(site, cell):
    depart_and_return(Trial(site, cell))


@pytest.mark.soak
@pytest.mark.parametrize("departure", [Departure.STOP, Departure.CRASH])
@pytest.mark.parametrize("variant", VARIANTS)
def test_less_common_setting_is_as_safe(site, variant, departure):
    cookie, flags, lines = VARIANTS[variant]
    depart_and_return(Trial(site, Cell(cookie, departure), flags, lines))


@pytest.mark.system
@pytest.mark.parametrize("cookie", [Cookie.PAGE, Cookie.STICKY])
def test_cookies_do_not_keep_a_server_whose_address_a_new_member_has_taken(site, cookie):
    trial = Trial(site, Cell(cookie, Departure.KILL))
    with trial.load() as load:
        trial.wait_until_host_serves(load, "POST")
        trial.host.kill_daemon()
        site.add_host("successor", application=None, address=trial.host.address)
        trial.wait_for_state(None)
        trial.wait_until_host_serves(load)  # the same application, through the new member's server
    assert not load.failures, str(load)


def depart_and_return(trial):
    with trial.load() as load:
        trial.wait_until_host_serves(load, "POST")
        with trial.watching_for_reopening() as reopened:
            trial.depart()
            load.wait_for(20)
        assert not trial.worker_crashes()
        trial.come_back()
        trial.wait_until_host_serves(load)
    assert not trial.avoidable_failures(load), str(load)
    assert not reopened
