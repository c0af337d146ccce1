"""Each process is killed with SIGKILL in each phase of a deploy. `pytest -s` prints the measurements.

The first host deploys. The killed process is that host's agent, its `gossip deploy`, or `gossip-lb` or
HAProxy of the first load balancer. Every process except `gossip deploy` is then started again.
"""

from __future__ import annotations

import signal
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.deploys.load import Load, Response
from tests.e2e.deploys.site import Site, running_site
from tests.support.forked import Forked
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.soak, pytest.mark.timeout(300)]

RESTART_DELAY = 1.0
OBSERVATION_TIME = 3.0
"""Seconds for which a phase goes on after the restart, so that a drain that has ended too early shows."""
SLOW_REQUEST_TIME = 6.0


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running_site(tmp_path_factory.mktemp("site"), hosts=4, import_time=2.0) as started:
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
        for balancer in site.balancers:
            load.send_slow_post(
                balancer.address, (balancer.in_rotation() or {})[host.address], SLOW_REQUEST_TIME
            )
    elif phase == "running":
        host.pause.touch()
    deploy = host.deploy(release)
    eventually(lambda: site.balancers[0].holds()[host.name] == [phase], what=host.log(release).read_text)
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


def save_status(site: Site, path: Path) -> None:
    path.write_text(site.balancers[0].status())


@pytest.mark.parametrize("phase", ["waiting", "draining", "running", "checking"])
@pytest.mark.parametrize("victim", ["haproxy", "deploy", "agent", "gossip-lb"])
def test_killed_process_ends_no_drain(site: Site, victim: str, phase: str, tmp_path: Path) -> None:
    host, other, *_ = site.hosts
    release = f"{victim}-{phase}"
    site.wait_until_idle()
    with Load(site.addresses) as load:
        eventually(lambda: len(load.responses) >= 100, what="the clients' first cookies")
        deploys = deploy_until(site, load, phase, release)
        killed = time.time()
        kill_and_restart(site, victim, deploys[0])
        restarted = time.time()
        time.sleep(OBSERVATION_TIME)
        save_status(site, tmp_path / "status-after-kill.txt")
        other.wait_for_command()
        host.wait_for_command()
        codes = [deploy.wait(150) for deploy in deploys]
        seconds = time.time() - killed
        began, ended = host.command_times
        has_run = host.release == release
        stays_drained = victim == "deploy" and has_run
        if not stays_drained:
            site.wait_until_idle()
        save_status(site, tmp_path / "status-at-end.txt")
        out, holds = site.hosts_out(), site.balancers[0].holds()[host.name]
        if holds:
            assert host.deploy(f"{release}-again").wait(150) == 0

    def was_sent_to_dead_haproxy(response: Response) -> bool:
        is_cut = not response.status.isdigit() and response.sent < restarted
        return victim == "haproxy" and response.balancer == site.addresses[0] and is_cut

    failures = Counter(r.status for r in load.failures if not was_sent_to_dead_haproxy(r))
    during_command = sum(r.host == host.name and began < r.sent < ended for r in load.responses)
    print(  # noqa: T201
        f"\n{release}: exit codes {codes} after {seconds:.1f} s, {len(load.responses)} requests, "
        f"failed {dict(failures)} and {len(load.failures) - failures.total()} at the dead HAProxy, "
        f"{during_command} during the command, command ran {has_run}, out {sorted(out)}, holds {holds}",
        flush=True,
    )
    assert codes == [-signal.SIGKILL if victim == "deploy" else 0] + [0] * (len(codes) - 1)
    assert not failures
    assert not during_command
    assert has_run == (victim != "deploy" or phase in ("running", "checking"))
    assert (out, holds) == (({host.name}, ["failed"]) if stays_drained else (set(), []))
