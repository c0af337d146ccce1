"""``gossip ready`` with real agents, a real load balancer and HAProxy."""

import json
import re
import signal

import pytest

from tests.support.agents import OURS
from tests.support.site import STATIC, Site
from tests.support.waiting import Retry, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(180)]

WAIT = "--wait=60s"


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as made:
        yield made


def test_ready_follows_the_load_balancer_until_its_first_success_is_remembered(site):
    balancer = site.add_balancer()
    assert "has not joined" in balancer.gossip("ready").stderr
    host = site.add_host(application=STATIC)
    done = host.gossip("ready", WAIT)
    assert (done.returncode, done.stdout) == (0, "ready: web in rotation at lb-1\n"), done.stderr
    assert balancer.in_rotation() == {host.address}
    assert balancer.gossip("ready", WAIT).returncode == 0

    with_soak = ("ready", "--remember", "--soak=1h", WAIT)
    soak = host.spawn([*OURS, *with_soak], "soak.log")
    log = host.folder / "soak.log"
    eventually(lambda: log.exists() and "soak: comparing" in log.read_text(), what="the soak begins")
    (host.folder / "healthz").unlink()
    assert soak.wait(60) == 1
    eventually(lambda: not balancer.in_rotation(), what="the health check fails")
    done = host.gossip("ready", "--remember")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.splitlines()[-1].startswith("not ready: web not in rotation (lb-1: ")

    (host.folder / "healthz").write_text("ok")
    assert host.gossip("ready", "--remember", WAIT).returncode == 0
    assert host.gossip(*with_soak).stderr.startswith("not ready: the soak failed: lb-1: ")
    balancer.stop()
    host.kill_daemon()
    assert host.gossip("ready").returncode == 1
    assert host.gossip("ready", "--remember", "--wait=1s").returncode == 0
    assert host.gossip("admit", "--remember").returncode == 1

    links = list(host.folder.glob("gossip-ready-*/*.link"))
    (file,) = {link.resolve() for link in links}
    assert len(links) == 3, "one for each command line, and one without --wait"
    saved = file.read_text()
    for unusable in (json.dumps(json.loads(saved) | {"boot": "before a restart"}), saved[:-9]):
        file.write_text(unusable)
        assert "the agent does not respond" in host.gossip("ready", "--remember").stderr

    file.write_text(saved)
    host.signal_application(signal.SIGKILL)
    host.server.wait()
    done = host.gossip("ready", "--remember")
    assert (done.returncode, done.stderr) == (
        1,
        f"not ready: nothing accepts connections at {host.address}:8000\n",
    )


def test_rejected_release_is_drained_until_its_next_soak_unless_it_is_the_last_server(site):
    balancer = site.add_balancer()
    old, new = site.add_host(application=STATIC), site.add_host(application=STATIC)
    with_soak = ("ready", "--remember", "--soak=1h", WAIT)
    soak = new.spawn([*OURS, *with_soak], "soak.log")
    log = new.folder / "soak.log"
    eventually(lambda: log.exists() and "soak: comparing" in log.read_text(), what="the soak begins")
    (new.folder / "healthz").unlink()
    assert soak.wait(60) == 1
    (new.folder / "healthz").write_text("ok")
    for attempt in Retry():
        with attempt:
            assert "deploy failed on" in balancer.gossip("status").stdout
            assert balancer.in_rotation() == {old.address}
            logs = "".join(file.read_text() for file in new.folder.glob("*.log"))
            assert re.search("release rejected.*the soak failed", logs)

    (old.folder / "healthz").unlink()
    eventually(lambda: balancer.in_rotation() == {new.address}, what="the last server serves")
    (old.folder / "healthz").write_text("ok")
    eventually(lambda: balancer.in_rotation() == {old.address}, what="the rejected server is drained again")

    assert new.gossip("ready", "--remember", "--soak=1ms", WAIT).returncode == 0
    eventually(lambda: balancer.in_rotation() == {old.address, new.address}, what="both servers serve")
