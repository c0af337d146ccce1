"""All hosts start `gossip deploy` at the same instant, under load. `pytest -s` prints the measurements."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass

import pytest

from tests.e2e.deploys import sticky_site
from tests.support.site import Site
from tests.support.waiting import eventually

pytestmark = pytest.mark.haproxy

MAX_IN_FLIGHT = 20
"""Four times the usual number. On a slow machine, more requests would starve a starting release."""
BAD_RELEASES = {
    "crashes": ("--up-timeout=15s",),
    "never-starts": ("--up-timeout=15s",),
    "answers-500": ("--soak=15s", "--check=/healthz", "--check-ignore=/"),
}


@dataclass
class Rollout:
    """What happened while all hosts deployed one release."""

    release: str
    seconds: float
    requests: int
    failures: dict[str, int]
    requests_during_command: int  # that a host served while its own command ran
    most_out: int
    still_out: set[str]
    changed: set[str]  # the hosts that ran the command
    exit_codes: dict[str, int | None]

    def __str__(self) -> str:
        return (
            f"{self.release}: {self.seconds:.1f} s, {self.requests} requests, failed {self.failures}, "
            f"{self.requests_during_command} during a command, at most {self.most_out} out, "
            f"{len(self.changed)} changed, {len(self.still_out)} still out, "
            f"exit codes {dict(Counter(self.exit_codes.values()))}"
        )


def deploy_everywhere(site: Site, release: str, *options: str) -> Rollout:
    counts = []

    def have_ended() -> bool:
        counts.append(len(site.hosts_out()))
        return all(deploy.poll() is not None for deploy in deploys.values())

    with site.load(max_in_flight=MAX_IN_FLIGHT) as load:
        load.wait_for(100)  # the users get their cookies
        deploys = {host.name: host.deploy(release, *options) for host in site.hosts}
        began = time.monotonic()
        eventually(have_ended, 300, site.balancers[0].status, interval=0.1)
        seconds = time.monotonic() - began
        load.wait_for(100)
    rollout = Rollout(
        release,
        seconds,
        requests=len(load.exchanges),
        failures=load.problems,
        requests_during_command=sum(host.served_during_command(load) for host in site.hosts),
        most_out=max(counts),
        still_out=site.hosts_out(),
        changed={host.name for host in site.hosts if host.release == release},
        exit_codes={name: deploy.poll() for name, deploy in deploys.items()},
    )
    print(rollout, flush=True)  # noqa: T201
    return rollout


def assert_succeeded(rollout: Rollout, max_out: int) -> None:
    assert set(rollout.exit_codes.values()) == {0}, rollout
    assert rollout.changed == rollout.exit_codes.keys(), rollout
    assert not rollout.failures, rollout
    assert not rollout.requests_during_command, rollout
    assert 0 < rollout.most_out <= max_out, rollout
    assert not rollout.still_out, rollout


def assert_stopped(rollout: Rollout, max_unavailable: int) -> None:
    assert set(rollout.exit_codes.values()) == {124}, rollout
    assert 0 < len(rollout.changed) <= max_unavailable, rollout
    assert rollout.most_out <= max_unavailable, rollout
    assert rollout.still_out == rollout.changed, rollout
    assert not rollout.requests_during_command, rollout
    # Only clients' requests can reveal a release that passes its health check.
    assert rollout.failures.keys() == ({"500"} if rollout.release == "answers-500" else set()), rollout


def test_four_hosts_take_turns_and_no_request_fails(site: Site) -> None:
    sticky_site.start(site, hosts=4, import_time=0.5)
    assert_succeeded(deploy_everywhere(site, "good"), max_out=1)


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_ten_hosts_take_turns_stop_at_a_bad_release_and_roll_back(site: Site) -> None:
    max_unavailable = 2  # the default of 25%, rounded down
    sticky_site.start(site, hosts=10, import_time=2.0)
    assert_succeeded(deploy_everywhere(site, "good"), max_unavailable)
    for release, options in BAD_RELEASES.items():
        site.wait_until_idle()
        assert_stopped(deploy_everywhere(site, release, *options), max_unavailable)
        assert_succeeded(deploy_everywhere(site, f"rollback-{release}", "--format=json"), max_unavailable)
