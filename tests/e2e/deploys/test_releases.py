"""A bad release stops itself, and a rollout can be stopped.

Ten Django hosts behind two load balancers get 100 requests per second. Every deploy starts through a real
sshd, with ``--release`` and without ``--soak``. All tests share the site, and roll back what they changed.
"""

import getpass
import os
import shlex
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from gossip.drain.holds import holds_in
from tests.support.agents import OURS
from tests.support.site import RELEASE_SCRIPT, TIMEOUT, Site
from tests.support.waiting import accepts_connections, eventually

pytestmark = [
    pytest.mark.soak,
    pytest.mark.haproxy,
    pytest.mark.timeout(900),
    pytest.mark.needs("sshd"),
    pytest.mark.needs("parallel-ssh"),
]

HOSTS, MAX_UNAVAILABLE = 10, 2
SSH_PORT = 2222
OLD = "first"
ROLLOUT_TIMEOUT = 600.0
REACTION_TIME = 3.0
"""Seconds from the load balancers' evidence after which no further command may start."""


class Fleet:
    """Runs commands on the site's hosts through one sshd, which listens on the address of each host."""

    def __init__(self, site):
        self.site = site
        folder = site.folder
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
        settings = [f"ListenAddress {host.address}:{SSH_PORT}" for host in site.hosts]
        settings += [f"HostKey {folder}/key", f"AuthorizedKeysFile {folder}/key.pub", "StrictModes no"]
        settings += ["PidFile none", "MaxStartups 50", "PasswordAuthentication no"]
        (folder / "sshd_config").write_text("\n".join(settings))
        for host in site.hosts:
            variables = (
                f"{name}={host.env[name]}" for name in ("PYTHON", "HOST_NAME", "ADDRESS", "GOSSIP_RPC_ADDR")
            )
            (folder / f"{host.address}.env").write_text(f"cd {host.folder}; export {shlex.join(variables)}")
        if os.geteuid() == 0:
            Path("/run/sshd").mkdir(exist_ok=True)  # sshd's own service creates this
        site.balancers[0].spawn([shutil.which("sshd"), "-De", "-f", str(folder / "sshd_config")], "sshd.log")
        eventually(lambda: accepts_connections(site.hosts[0].address, SSH_PORT), TIMEOUT, "sshd")
        self._options = ["-F/dev/null", f"-p{SSH_PORT}", f"-i{folder}/key", f"-l{getpass.getuser()}"]
        self._options += ["-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oLogLevel=error"]

    def _command(self, release):
        up_timeout = "8s" if release.startswith("crashes") else "120s"
        flags = f"--release={release}", "--check=/healthz", "--check-ignore=/", f"--up-timeout={up_timeout}"
        deploy = shlex.join([*OURS, "deploy", *flags, "--", RELEASE_SCRIPT, release])
        return f"set -- $SSH_CONNECTION; . {self.site.folder}/$3.env; {deploy}"

    def pssh(self, release, slots=HOSTS, hosts=None):
        addresses = " ".join(host.address for host in hosts or self.site.hosts)
        options = "-t0", "-i", f"-p{slots}", "-H", addresses, "-x", shlex.join(self._options)
        return self.site.balancers[0].spawn(["parallel-ssh", *options, self._command(release)], "pssh.log")

    def ssh(self, host, release):
        command = ["ssh", *self._options, host.address, self._command(release)]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode

    def reached(self, release):
        return [host for host in self.site.hosts if host.release == release]

    def holds(self):
        members = self.site.balancers[0].members()
        return [(name, hold) for name, tags in members.items() for hold in holds_in(tags)]

    def wait_until_all_have_queued(self, release):
        def have_queued():
            return len({name for name, hold in self.holds() if hold.release == release}) == HOSTS

        eventually(have_queued, ROLLOUT_TIMEOUT, f"all deploys of {release}")


@pytest.fixture(scope="module")
def shared_fleet(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site")) as site:
        for _ in range(2):
            site.add_balancer()
        site.add_hosts(HOSTS)
        yield Fleet(site)


@pytest.fixture
def fleet(shared_fleet, show):
    site = shared_fleet.site
    site.wait_until_idle()
    with site.load() as load:
        yield shared_fleet
    changed = [host for host in site.hosts if host.release != OLD]
    show(f"{len(changed)} of {HOSTS} hosts have the new release; {load}")
    for host in site.hosts:
        host.pause.unlink(missing_ok=True)
    assert not changed or shared_fleet.pssh(OLD, hosts=changed).wait(ROLLOUT_TIMEOUT) == 0


@pytest.mark.parametrize("runner", ["at-once", "two-at-a-time", "loop", "retried"])
def test_a_crashing_release_reaches_at_most_max_unavailable_hosts(fleet, runner):
    release = f"crashes-{runner}"
    if runner == "loop":
        assert all(fleet.ssh(host, release) == 124 for host in fleet.site.hosts)
    else:
        for _ in range(3 if runner == "retried" else 1):
            assert fleet.pssh(release, 2 if runner == "two-at-a-time" else HOSTS).wait(ROLLOUT_TIMEOUT) != 0
    assert 1 <= len(fleet.reached(release)) <= MAX_UNAVAILABLE


@pytest.mark.parametrize("release", ["answers-500", "dies-late"])
def test_a_release_that_fails_after_its_deploy_stops_by_itself(fleet, release, show):
    rollout, evidence = fleet.pssh(release), []

    def has_ended():
        if not evidence and any(map(has_stopped_release, fleet.site.balancers)):
            evidence.append(time.time())
        return rollout.poll() is not None

    eventually(has_ended, ROLLOUT_TIMEOUT, "the end of the rollout")
    last_start = max(host.command_times[0] for host in fleet.reached(release))
    show(f"the last command started {last_start - evidence[0]:+.1f} s after the stop was reported")
    assert len(fleet.reached(release)) < HOSTS
    assert last_start <= evidence[0] + REACTION_TIME


def has_stopped_release(balancer):
    return 'gossip_lb_backend_stopped_releases{backend="web"} 1' in balancer.get("/metrics")


def test_a_rollback_replaces_the_waiting_deploys_and_repairs_the_failed_hosts_first(fleet):
    for host in fleet.site.hosts:
        host.pause.touch()
    bad = fleet.pssh("crashes-replaced")
    fleet.wait_until_all_have_queued("crashes-replaced")
    rollback, out = fleet.pssh(OLD), []
    fleet.wait_until_all_have_queued(OLD)
    for host in fleet.site.hosts:
        host.pause.unlink()

    def has_ended():
        out.append(len(fleet.site.hosts_out()))
        return rollback.poll() is not None

    eventually(has_ended, ROLLOUT_TIMEOUT, "the end of the rollback")
    assert (bad.wait(TIMEOUT) != 0, rollback.wait(TIMEOUT)) == (True, 0)
    assert (len(fleet.reached(OLD)), max(out)) == (HOSTS, MAX_UNAVAILABLE)


@pytest.mark.parametrize("how", ["ctrl-c", "cancel"])
def test_a_rollout_can_be_stopped_and_the_commands_that_have_started_finish(fleet, how):
    for host in fleet.site.hosts:
        host.pause.touch()
    rollout = fleet.pssh(how)
    fleet.wait_until_all_have_queued(how)
    eventually(lambda: len(fleet.reached(how)) == MAX_UNAVAILABLE, TIMEOUT, "the first commands")
    if how == "cancel":
        assert fleet.site.hosts[-1].gossip("cancel", "web").returncode == 0
    else:
        os.killpg(rollout.pid, signal.SIGINT)
    eventually(lambda: len(fleet.holds()) == MAX_UNAVAILABLE, TIMEOUT, "the waiting deploys to end")
    for host in fleet.site.hosts:
        host.pause.unlink()
    fleet.site.wait_until_idle()
    assert len(fleet.reached(how)) == MAX_UNAVAILABLE
