"""An application crashes again and again on a sticky site. No deletion of its server harms HAProxy."""

import re
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.e2e.departures.grid import Cell, Cookie, Departure
from tests.e2e.departures.trial import Trial
from tests.support.http_client import urlopen
from tests.support.load import REQUEST_TIMEOUT
from tests.support.site import TIMEOUT

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.timeout(3600)]

SCRAPE_INTERVAL = 0.02
UNDER_VALGRIND = """#!/bin/sh
export VALGRIND_OPTS="--fair-sched=yes --trace-children=yes --log-file={folder}/valgrind.%p"
case " $* " in
*" -S "*) exec valgrind {haproxy} -n 500 "$@" ;;
esac
exec {haproxy} "$@"
"""
"""Only the master and its worker run under Valgrind. A slow ``haproxy -c`` would delay each deletion."""


@contextmanager
def scraping(url):
    """Scrape `url` all the time. Yield the list of the responses' sizes."""
    sizes, stopped = [], threading.Event()

    def scrape():
        while not stopped.wait(SCRAPE_INTERVAL):
            with urlopen(url, timeout=TIMEOUT) as response:
                sizes.append(len(response.read()))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(scrape)
        try:
            yield sizes
        finally:
            stopped.set()
        running.result()


def worker_of(balancer):
    return re.search(r"^Pid: (\d+)", balancer.ask_haproxy("show info"), re.MULTILINE)[1]


def crash_and_return(site, times, show, **load_options):
    """Run the crashes, and return the pids of the workers that have deleted the server."""
    stats = f"{site.block}.1:8404"
    trial = Trial(site, Cell(Cookie.STICKY, Departure.CRASH), {"stats-bind": stats})
    (balancer,), workers = site.balancers, set()
    with trial.load(**load_options) as load, scraping(f"http://{stats}/metrics") as scrapes:
        for _ in range(times):
            trial.wait_until_host_serves(load)
            trial.depart()
            assert not trial.worker_crashes()
            workers.add(worker_of(balancer))
            trial.come_back()
    show(f"{times} crashes, {len(scrapes)} scrapes, {load}")
    assert not trial.avoidable_failures(load), str(load)
    return workers


def test_200_crashes_never_end_the_worker(site, show):
    assert len(crash_and_return(site, 200, show)) == 1


@pytest.mark.needs("valgrind")
def test_worker_never_uses_a_deleted_server(site, show, tmp_path, monkeypatch):
    wrapper = tmp_path / "haproxy"
    wrapper.write_text(UNDER_VALGRIND.format(folder=tmp_path, haproxy=shutil.which("haproxy")))
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("GOSSIP_LB_RELOAD_TIMEOUT", "60s")
    monkeypatch.setenv("GOSSIP_LB_RUNTIME_TIMEOUT", "30s")
    for worker in crash_and_return(site, 20, show, max_stall=REQUEST_TIMEOUT):  # valgrind slows HAProxy
        report = (tmp_path / f"valgrind.{worker}").read_text()
        assert not re.search("Invalid (read|write|free)", report), report
