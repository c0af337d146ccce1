"""Each process is killed with SIGKILL in each phase of a deploy. `pytest -s` prints the measurements.

The first host deploys. The killed process is that host's agent, its `gossip deploy`, or `gossip-lb` or
HAProxy of the first load balancer. Every process except `gossip deploy` is then started again.
"""

from __future__ import annotations

import signal
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from gossip.drain.holds import holds_in
from tests.e2e.deploys import sticky_site
from tests.support.forked import Forked
from tests.support.load import Exchange, Http, Load
from tests.support.site import Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.soak, pytest.mark.timeout(300)]

RESTART_DELAY = 1.0
OBSERVATION_TIME = 3.0
"""Seconds for which a phase goes on after the restart, so that a drain that has ended too early shows."""
SLOW_REQUEST_TIME = 6.0


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("site")) as started:
        sticky_site.start(started, hosts=4, import_time=2.0)
        yield started


def deploy_until(site: Site, load: Load, phase: str, release: str) -> list[Forked]:
    """Start the first host's deploy, and keep it in `phase`. Return it and any deploy ahead of it."""
    host, other, *_ = site.hosts
    ahead = []
    if phase == "waiting":
        other.pause.touch()
        ahead.append(other.deploy(release))
        eventually(lambda: other.release == release, what="the other host's command")
    elif phase == "draining":
        # Round robin spreads the requests of new users over all hosts.
        for balancer in site.balancers:
            for _ in range(2 * len(site.hosts)):
                load.send_once("slow", Http("POST", f"/{SLOW_REQUEST_TIME}", cookies={}), balancer.address)
        load.wait_for(20)
    elif phase == "running":
        host.pause.touch()
    deploy = host.deploy(release)
    eventually(lambda: phases(site) == [phase], what=lambda: host.deploy_log(release))
    if phase == "running":
        eventually(lambda: host.release == release, what="the command")
    return [deploy, *ahead]


def kill_and_restart(site: Site, victim: str, deploy: Forked) -> None:
    host, balancer = site.hosts[0], site.balancers[0]
    kill, start = {
        "agent": (host.kill_daemon, host.start_daemon),
        "gossip-lb": (balancer.kill_daemon, balancer.start_daemon),
        "haproxy": (balancer.kill_haproxy, balancer.start_haproxy),
        "deploy": (deploy.kill, lambda: None),
    }[victim]
    kill()
    time.sleep(RESTART_DELAY)
    start()


def phases(site: Site) -> list[str]:
    """Return the phases of the first host's holds, as the first load balancer sees them."""
    return [hold.phase for hold in holds_in(site.balancers[0].members().get(site.hosts[0].name, {}))]


@pytest.mark.parametrize("phase", ["waiting", "draining", "running", "checking"])
@pytest.mark.parametrize("victim", ["haproxy", "deploy", "agent", "gossip-lb"])
def test_killed_process_ends_no_drain(site: Site, victim: str, phase: str) -> None:
    host, other, *_ = site.hosts
    release = f"{victim}-{phase}"
    site.wait_until_idle()
    with site.load() as load:
        load.wait_for(100)  # the users get their cookies
        deploys = deploy_until(site, load, phase, release)
        killed = time.time()
        kill_and_restart(site, victim, deploys[0])
        restarted = time.time()
        time.sleep(OBSERVATION_TIME)
        other.wait_for_command()
        host.wait_for_command()
        codes = [deploy.wait(150) for deploy in deploys]
        seconds = time.time() - killed
        during_command = host.served_during_command(load)
        has_run = host.release == release
        stays_drained = victim == "deploy" and has_run
        if not stays_drained:
            site.wait_until_idle()
        out, holds = site.hosts_out(), phases(site)
        if holds:
            assert host.deploy(f"{release}-again").wait(150) == 0

    def was_sent_to_dead_haproxy(response: Exchange) -> bool:
        is_cut = not response.problem.isdigit() and response.sent < restarted
        return victim == "haproxy" and response.balancer == site.balancers[0].address and is_cut

    failures = Counter(r.problem for r in load.failures if not was_sent_to_dead_haproxy(r))
    print(  # noqa: T201
        f"\n{release}: exit codes {codes} after {seconds:.1f} s, {len(load.exchanges)} requests, "
        f"failed {dict(failures)} and {len(load.failures) - failures.total()} at the dead HAProxy, "
        f"{during_command} during the command, command ran {has_run}, out {sorted(out)}, holds {holds}",
        flush=True,
    )
    assert codes == [-signal.SIGKILL if victim == "deploy" else 0] + [0] * (len(codes) - 1)
    assert not failures
    assert not during_command
    assert has_run == (victim != "deploy" or phase in ("running", "checking"))
    assert (out, holds) == (({host.name}, ["failed"]) if stays_drained else (set(), []))
