"""When hosts with agents hang or vanish under load, other servers get the new requests."""

import signal
from pathlib import Path

import pytest

from tests.e2e.lb.host_failures import Case, Fault, run_alone
from tests.support.http_client import urlopen
from tests.support.load import HTTP_PORT, Http, Traffic
from tests.support.site import STATIC
from tests.support.waiting import eventually

pytestmark = pytest.mark.haproxy


@pytest.mark.soak
@pytest.mark.needs("netns", "iptables")
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("case", "may_fail"),
    [
        (Case(fault=Fault.FREEZE), set()),
        (Case(fault=Fault.FREEZE, hosts=10, failing=3), set()),
        # TCP sends no keepalive probe while it retransmits a request on a reused connection.
        (Case(fault=Fault.VANISH), {"pooled"}),
        (Case(fault=Fault.VANISH, hosts=20, failing=4), {"pooled"}),
    ],
    ids=["1 of 5 frozen", "3 of 10 frozen", "1 of 5 vanished", "4 of 20 vanished"],
)
def test_new_requests_avoid_the_hosts_without_a_reload(case: Case, may_fail, tmp_path: Path, show) -> None:
    found = run_alone(case, tmp_path)
    show(f"{case.failing} of {case.hosts} {case.fault}: {found}")
    assert set(found["failed_kinds"]) <= may_fail
    assert (found["failed_later"], found["reloads"]) == (0, 0)


@pytest.mark.system
def test_clients_with_a_cookie_leave_a_frozen_host(site, show) -> None:
    balancer = site.add_balancer('[lb.haproxy]\nsticky_cookie = "SRV"\n', {"health-check": None})
    frozen = site.add_host(application=STATIC)
    site.wait_until_idle()
    with urlopen(f"http://{balancer.address}:{HTTP_PORT}/", timeout=60) as response:
        cookie = response.headers["Set-Cookie"].partition(";")[0].removeprefix("SRV=")
    other = site.add_host(application=STATIC)
    site.wait_until_idle()
    traffic = [Traffic("GET", 10, Http(cookies={"SRV": cookie}))]
    with site.load(traffic, timeout=60, max_stall=60) as load:  # requests wait at the frozen host
        assert {each.body for each in load.wait_for(10)} == {frozen.name.encode()}
        for process in (frozen.daemon, frozen.server):
            process.send_signal(signal.SIGSTOP)
        seconds = eventually(lambda: any(each.body == other.name.encode() for each in load.exchanges))
        for process in (frozen.daemon, frozen.server):
            process.send_signal(signal.SIGCONT)
    show(f"the clients left after {seconds:.1f} s")
    assert load.problems == {}
    site.wait_until_idle()
