"""What the clients and the operator of a Django site with HTTPS and production settings see."""

import signal
import time

import pytest

from tests.support.certificates import client_context, issue
from tests.support.load import (
    HOST_NAME,
    HTTPS_PORT,
    MAX_STALL,
    REQUEST_TIMEOUT,
    Http,
    Load,
    Traffic,
    browsers,
)
from tests.support.site import BALANCER, Balancer, Site
from tests.support.waiting import Retry, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(600)]

SETTINGS = f"""\
[lb.https]
certificates = "{{folder}}/../certificates"
listen = ["{{address}}:{HTTPS_PORT}"]

[lb.routes]
"{HOST_NAME}" = "web"
"""
DEPLOY = ("--check=/healthz", "--check-ignore=/", "--soak=10s", "--up-timeout=30s")


def start(site: Site, hosts: int, program=BALANCER, **env: str) -> Balancer:
    (site.folder / "certificates").mkdir()
    (site.folder / "certificates" / "shop.pem").write_bytes(issue(HOST_NAME).combined)
    balancer = site.add_balancer(SETTINGS, program=program)
    site.add_hosts(hosts, env={"HTTPS_HOST": HOST_NAME, **env})
    site.wait_until_idle()
    return balancer


def https_load(site: Site, rate: float, max_stall: float) -> Load:
    return site.load(browsers(rate, tls=client_context()), max_stall=max_stall)


def test_good_release_is_deployed_and_failing_requests_are_reported(site: Site) -> None:
    balancer = start(site, hosts=2)
    first, second = site.hosts
    with site.load(browsers(50, tls=client_context()), max_in_flight=10) as load:
        assert first.deploy("v2", "--check=/healthz").wait(120) == 0, first.deploy_log("v2")
        eventually(lambda: b"v2" in {exchange.body for exchange in load.wait_for(4)})
        assert load.problems == {}
        second.fail_requests(0.6)  # a server that fails all requests is ejected
        eventually(lambda: "requests are failing" in balancer.log(), what=balancer.status)
        for attempt in Retry():
            with attempt:
                headline = balancer.command("status").stdout.splitlines()[0]
                assert not headline.startswith("OK")
                assert second.name in headline


@pytest.mark.soak
@pytest.mark.parametrize("rate", [100, 2])
@pytest.mark.parametrize("release", ["crashes", "answers-500", "hangs", "drops-posts"])
def test_bad_release_is_stopped_at_the_first_host(site: Site, show, release: str, rate: int) -> None:
    start(site, hosts=3)
    with https_load(site, rate, max_stall=REQUEST_TIMEOUT if release == "hangs" else MAX_STALL) as load:
        deploys = [host.deploy(release, f"--release={release}", *DEPLOY) for host in site.hosts]
        codes = [deploy.wait(500) for deploy in deploys]
    [reached] = [host for host in site.hosts if host.release == release]
    show(f"{release} at {rate}/s: {load}; {reached.deploy_log(release).splitlines()[-1]}")
    assert codes == [124] * 3
    assert site.hosts_out() == {reached.name}


@pytest.mark.soak
def test_no_request_gets_503_while_every_worker_is_busy(site: Site, show) -> None:
    balancer = start(site, hosts=2, GUNICORN_CMD_ARGS="--workers 2")
    slow = Http(path="/20", port=HTTPS_PORT, tls=client_context())
    traffic = [Traffic("GET", 2, Http(port=HTTPS_PORT, tls=client_context()))]
    with site.load(traffic, max_stall=20 + MAX_STALL) as load:
        load.wait_for(4)
        for _ in range(4):
            load.send_once("slow", slow)
        time.sleep(10)
        status = balancer.status()
        time.sleep(15)
    show(f"every worker busy for 20 s: {load}, slowest {load.slowest:.1f} s; {status.splitlines()[0]}")
    assert load.problems == {}


@pytest.mark.soak
def test_paused_host_leaves_rotation(site: Site, show) -> None:
    balancer = start(site, hosts=3)
    paused = site.hosts[0]
    with https_load(site, 100, max_stall=REQUEST_TIMEOUT) as load:  # the paused host never responds
        load.wait_for(200)
        paused.signal_application(signal.SIGSTOP)
        paused.daemon.send_signal(signal.SIGSTOP)
        seconds = eventually(lambda: paused.address not in balancer.in_rotation(), interval=0.02)
        later = load.wait_for(500)
    show(f"out of rotation after {seconds:.2f} s; {load}, slowest {load.slowest:.1f} s")
    assert not any(exchange.problem for exchange in later)
