"""HAProxy keeps serving with the same worker, whatever happens to gossip-lb. The hosts run Serf."""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator

import pytest

from lb.haproxy.render.renderer import default_template
from tests.e2e.lb.fault_injection import CORE, TASKS
from tests.support.agents import SERF
from tests.support.load import Http, Load, Traffic
from tests.support.paths import ROOT
from tests.support.site import APPLICATION_PORT, Balancer, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.serf, pytest.mark.timeout(600)]

STALL = 60.0


@pytest.fixture
def balancer(site: Site) -> Balancer:
    """Provide a load balancer in whose task NAME the file ``bugs/NAME`` raises an exception."""
    (site.folder / "bugs").mkdir()
    (site.folder / "t.j2").write_text(default_template())
    program = ("env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "tests.e2e.lb.fault_injection")
    flags = {"template": site.folder / "t.j2", "min-reload-interval": "1s"}
    started = site.add_balancer(flags=flags, program=(*program, str(site.folder / "bugs")))
    site.add_hosts(3, {"service": None, "tag": ["role=backend", f"port={APPLICATION_PORT}"]}, program=SERF)
    site.wait_until_idle()
    return started


@pytest.fixture(autouse=True)
def load(site: Site, balancer: Balancer, show) -> Iterator[Load]:
    with site.load([Traffic("new", 60, Http()), Traffic("pooled", 140, Http(keep_alive=True))]) as running:
        yield running
    show(running)
    assert running.problems == {}


def worker(balancer: Balancer) -> list[str]:
    return re.findall(r"(?m)^Pid: (\d+)", balancer.ask_haproxy("show info"))


def test_kills_and_restarts(site: Site, balancer: Balancer, load: Load) -> None:
    first = worker(balancer)
    for number in (signal.SIGKILL, signal.SIGTERM) * 2:
        balancer.stop_daemon(number)
        load.wait_for(400)
        balancer.start_daemon()
        site.wait_until_idle()
        load.wait_for(2000)
        assert worker(balancer) == first


def test_exception_in_any_task(site: Site, balancer: Balancer, load: Load) -> None:
    first, fatal = worker(balancer), set()
    for name in (*TASKS, *CORE):
        (bug := site.folder / "bugs" / name).touch()
        eventually(lambda bug=bug: not bug.exists(), what=name)
        load.wait_for(600)
        if balancer.daemon.poll() is not None:
            fatal.add(name)
            balancer.start_daemon()
        assert worker(balancer) == first, name
    assert "InjectedError" in balancer.log()
    assert fatal <= set(CORE)
    site.hosts[2].gossip("leave")
    eventually(lambda: len(balancer.servers()) == 2, what=balancer.status)


def test_log_that_is_not_read(site: Site, balancer: Balancer, load: Load) -> None:
    first = worker(balancer)
    balancer.kill_daemon()
    os.mkfifo(pipe := balancer.folder / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    balancer.flags["log-level"] = "trace"
    balancer.start_daemon(log=pipe.name)
    time.sleep(STALL)
    site.wait_until_idle()
    assert os.read(reader, 65536)
    os.close(reader)
    load.wait_for(400)
    assert balancer.daemon.poll() is None
    assert worker(balancer) == first


def test_new_templates_cost_no_request(site: Site, balancer: Balancer, load: Load) -> None:
    for retries in range(4, 9):
        old = worker(balancer)
        (site.folder / "t.j2").write_text(default_template().replace("retries 3", f"retries {retries}"))
        balancer.daemon.send_signal(signal.SIGHUP)
        eventually(lambda old=old: worker(balancer) not in ([], old), what=balancer.status)
        assert f"retries {retries}" in balancer.config.read_text()
        load.wait_for(400)
