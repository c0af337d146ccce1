"""Runs one cell of the table, and returns the harm that the site has suffered.

As a script in a network namespace: ``python -m tests.e2e.healthy_sites.trial DIRECTORY CELL [RELEASE]``
"""

import csv
import json
import os
import re
import signal
import sys
import time
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import NamedTuple

from tests.compat.versions import program_of
from tests.e2e.busy.changes import reloading, write_certificate
from tests.e2e.departures.grid import Cookie
from tests.e2e.healthy_sites.browser import Visit
from tests.e2e.healthy_sites.rows import COOKIE_NAME, FAULTS, ROWS, Case, Event, Guards, StandIn
from tests.e2e.lb.lost_hosts import change_cut
from tests.e2e.lb.namespace import scenario_main
from tests.support.agents import OURS
from tests.support.certificates import ROOT_CA, client_context
from tests.support.http_client import request
from tests.support.load import HOST_NAME, HTTP_PORT, HTTPS_PORT, MAX_STALL, REQUEST_TIMEOUT, Http, Traffic
from tests.support.paths import APPLICATIONS, ROOT
from tests.support.site import BALANCER
from tests.support.waiting import WaitTimeoutError, eventually

VERSION_0_12 = "4e766238"
"""This release has no ``--check-ignore``."""
RELEASE_SCRIPT = str(APPLICATIONS / "stand_ins/release.sh")
UP_TIMEOUT = 30
WATCH_SECONDS = 30
"""For how long the status is watched after slow requests have begun."""
OUTAGE_TIME, ALERT_TIME, SLOW_ERROR = 60, 20, 5
"""Seconds: the length of an outage, its age at which HAProxy must show it, and the longest 503 after that."""
NETWORK_OUTAGE_TIME, BUSY_RATE = 11, 120
"""Seconds, and requests per second. Together they exceed the 1,000 requests that the listener holds."""
UNFINISHED = {Event.REDEPLOY: 2, Event.ROLLBACK: 2}
"""The unfinished connections that are allowed at a database: one for each deploy."""


class Cell(NamedTuple):
    row: str
    case: Case

    def __str__(self):
        return ".".join((self.row, *self.case))

    @classmethod
    def parse(cls, text):
        row, event, cookie, guards = text.split(".")
        return cls(row, Case(Event(event), Cookie(cookie), Guards(guards)))


class Trial:
    """`release` is the commit whose programs run the site, or None for this checkout.

    A quick trial shortens the soak, and the time for which a crashed agent stays away.
    """

    def __init__(self, site, row, case, release=None, *, is_quick=False):
        self._site, self._row, self._case = site, row, case
        self._agent = program_of(release, site.folder / "release") if release else OURS
        self._lb = program_of(release, site.folder / "release", "lb") if release else BALANCER
        if row.descriptors:
            self._lb = "prlimit", f"--nofile={row.descriptors}", *self._lb
        self._ignored = () if release == VERSION_0_12 else row.ignored
        self._soak_seconds, self._absence_seconds = (1, 4) if is_quick else (10, row.absence_seconds)
        self._tls = client_context() if row.url.startswith("https:") else None
        self._port = HTTPS_PORT if self._tls else HTTP_PORT
        self._hosts, self._loads = [], []
        self._harm = {}
        self.output = ""  # of the last deploy

    def run(self):
        """Return a text for each kind of harm."""
        with self.running_site() as streams:
            self._unfinished_before = self._count_unfinished()
            with self._visitors():
                getattr(self, self._case.event)()
            self._judge(streams.count_closed())
        return self._harm

    # --- The site

    @contextmanager
    def running_site(self):
        """Start the site, and yield streams to all hosts but the first.

        A deploy would wait for streams to its own host, and then close them by design.
        """
        row = self._row
        row.application.prepare(self._site)
        self._start_balancer()
        first, *others = (self._new_host() for _ in range(row.hosts))
        if row.other_backend:
            host = self._site.new_host(
                flags={"service": f"{row.other_backend}={row.port}"}, program=self._agent
            )
            self._start(host, StandIn("other_backend"))
        for host in others:
            self._start(host, row.application)
        with row.application.streams(row, self._balancer.address, self._port, self._tls) as streams:
            self._start(first, row.application)
            self._site.wait_until_idle()
            (self._site.folder / "is-running").touch()
            yield streams

    def _start_balancer(self):
        row, case = self._row, self._case
        self._balancer = self._site.new_balancer({"health-check": row.application.health_check}, self._lb)
        write_certificate(self._balancer, days=60)
        self._authorities = self._balancer.folder / "authorities"
        self._authorities.mkdir()
        (self._authorities / "root.pem").write_bytes(ROOT_CA.pem)
        cookie = "" if case.cookie is Cookie.NONE else f'{case.cookie} = "{COOKIE_NAME}"'
        wait = "" if case.guards is Guards.DEFAULT else 'wait_for_server = "30s"'
        eject = {Guards.EJECT: "eject = true", Guards.NO_EJECT: "eject = false"}.get(case.guards, "")
        lines = (
            *("[lb]", wait, row.lb, "[lb.routes]", row.routes),
            *("[lb.backend.web]", cookie, eject, row.backend, row.tables),
        )
        self._balancer.start("\n".join(lines), None)

    def _new_host(self):
        row = self._row
        services = [f"web={row.port}", f"db={row.port + 1}"] if row.has_database else [f"web={row.port}"]
        self._hosts.append(self._site.new_host(flags={"service": services}, program=self._agent))
        return self._hosts[-1]

    def _start(self, host, application):
        command = f"env PYTHONPATH={ROOT} {application.command(host, self._row.port)}"
        host.env |= {"APPLICATION": command, "HOST_NAME": host.name}
        host.run(RELEASE_SCRIPT, "v1").check_returncode()
        log = host.folder / "application.log"
        eventually(
            partial(_responds, host.address, self._row.port, application.health_check), what=log.read_text
        )
        host.start_daemon()

        def count_up():
            rows = self._balancer.ask_haproxy("show stat -1 4 -1").splitlines()
            return sum(",UP," in each and f",{host.address}:" in each for each in rows)

        services = 2 if self._row.has_database else 1
        eventually(lambda: count_up() == services, what=self._balancer.status)

    @contextmanager
    def _visitors(self):
        row = self._row
        if self._case.event in FAULTS:
            yield
            return
        visit = Visit(row.url, row.headers, port=self._port, tls=self._tls)
        with ExitStack() as loads:
            # Without a timeout, few visits are in flight, so TLS handshakes cannot swamp a busy machine.
            load = loads.enter_context(self._load([Traffic("visit", row.visits, visit)], timeout=None))
            if traffic := row.traffic():
                loads.enter_context(self._load(traffic))
            load.wait_for(10)
            if slow_traffic := row.slow_traffic(self._cookies_of_second_host()):
                loads.enter_context(self._load(slow_traffic, max_stall=REQUEST_TIMEOUT))
                self._watch_status()
            yield
            if later_traffic := row.later_traffic():
                loads.enter_context(self._load(later_traffic)).wait_for(10)
            load.wait_for(10)

    def _cookies_of_second_host(self):
        host = self._hosts[:2][-1]
        is_sticky = self._case.cookie is Cookie.STICKY
        return {COOKIE_NAME: self._balancer.sticky_cookie_of(host.address) if is_sticky else host.name}

    def _load(self, traffic, timeout=REQUEST_TIMEOUT, max_stall=MAX_STALL):
        self._loads.append(self._site.load(traffic, timeout=timeout, max_stall=max_stall))
        return self._loads[-1]

    # --- The events

    def redeploy(self):
        self._note_failure(self._deploy("v1", f"--up-timeout={UP_TIMEOUT}s"))
        self._deploy_good_release()

    def rollback(self):
        done = self.deploy("broken", up_timeout=3)
        assert (done.returncode, "stays drained" in done.stderr) == (124, True), done.stderr
        self._deploy_good_release()

    def join(self):
        self._start(self._new_host(), self._row.application)
        time.sleep(self._soak_seconds)  # as long as a deploy would watch the new server

    def reload(self):
        settings = self._balancer.settings
        settings.write_text(settings.read_text().replace("[lb.routes]", '[lb.routes]\n"/new" = "web"'))
        with reloading(self._balancer):
            self._balancer.run(*self._lb, "reload").check_returncode()
        time.sleep(self._soak_seconds)

    def crashed_agent(self):
        host = self._hosts[1]
        host.kill_daemon()
        eventually(lambda: host.name not in self._balancer.members(), what="the agent's failure")
        time.sleep(self._absence_seconds)
        host.start_daemon()

    def vanished_host(self):
        change_cut("-A", self._hosts[0])
        # A request for the vanished host goes elsewhere only after the row's timeout_connect.
        with self._load([Traffic("POST", 20, Http("POST"))], max_stall=REQUEST_TIMEOUT) as load:
            load.wait_for(60)
        change_cut("-D", self._hosts[0])

    def network_outage(self):
        for host in self._hosts:
            change_cut("-A", host)
        with self._load([Traffic("POST", BUSY_RATE, Http("POST"))], max_stall=REQUEST_TIMEOUT):
            time.sleep(NETWORK_OUTAGE_TIME)
            for host in self._hosts:
                change_cut("-D", host)
        frontends = csv.DictReader(self._balancer.ask_haproxy("show stat -1 1 -1").splitlines())
        peak = sum(int(each["smax"]) for each in frontends)
        if peak >= int(re.search(r"Maxconn: (\d+)", self._balancer.ask_haproxy("show info"))[1]):
            self._harm["maxconn reached"] = peak  # HAProxy then accepts no client of any backend
        self._expect_all_to_serve()

    def outage(self):
        for host in self._hosts:
            os.killpg(int((host.folder / "pid").read_text()), signal.SIGKILL)
        self._send_failing_requests(ALERT_TIME)
        backend = next(csv.DictReader(self._balancer.ask_haproxy("show stat web 2 -1").splitlines()))
        if backend["status"] != "DOWN":
            self._harm["no alert"] = backend["status"]
        if (load := self._send_failing_requests(OUTAGE_TIME - ALERT_TIME)).slowest > SLOW_ERROR:
            self._harm["slow errors"] = str(load)
        self._restart(*self._hosts)
        self._expect_all_to_serve()

    def database_outage(self):
        with self._site.load([Traffic("GET", 30, Http())]) as load:
            load.wait_for(60)
            for host in self._hosts:  # each host's connection pool notices the outage at another time
                (host.folder / "database-is-down").touch()
                time.sleep(1)
            time.sleep(ALERT_TIME)
            for host in self._hosts:
                (host.folder / "database-is-down").unlink()
                time.sleep(1)
        self._expect_all_to_serve()

    def restarts_without_agents(self):
        for host in self._hosts:
            host.kill_daemon()
        with self._load([Traffic("GET", 20, Http())]) as load:
            for host in self._hosts:
                self._restart(host)
                load.wait_for(100)
        self._expect_all_to_serve()
        for host in self._hosts:
            host.start_daemon()

    def _send_failing_requests(self, seconds):
        with self._site.load([Traffic("GET", 2, Http())], max_stall=REQUEST_TIMEOUT) as load:
            time.sleep(seconds)
        return load

    def _restart(self, *hosts):
        for host in hosts:
            host.run(RELEASE_SCRIPT, "v1").check_returncode()
            eventually(partial(_responds, host.address, self._row.port, self._row.application.health_check))

    def _expect_all_to_serve(self):
        addresses = {host.address for host in self._hosts}
        eventually(lambda: self._balancer.in_rotation() == addresses, what=self._balancer.status)
        with self._load([Traffic("GET", 20, Http())]) as load:
            load.wait_for(20)

    def unrelated_file(self):
        with suppress(WaitTimeoutError):
            before = self._worker()
            (self._authorities / "index.txt").write_text("V\t370101000000Z\t\t01\tunknown\t/CN=client\n")
            eventually(lambda: self._worker() != before, 10)
            self._harm["reloaded"] = "index.txt has caused a reload"

    def _worker(self):
        return self._balancer.ask_haproxy("show info").partition("\nPid: ")[2].partition("\n")[0]

    def _deploy_good_release(self):
        self._note_failure(self.deploy("v1"))

    def _note_failure(self, done):
        if done.returncode:
            self._harm["deploy failed"] = done.stderr.splitlines()[-1]

    def deploy(self, release, up_timeout=UP_TIMEOUT, pages=None, ignored=None):
        """Run the README's command on the first host. `pages` and `ignored` replace those of the row."""
        checks = (f"--check={page}" for page in pages or [self._row.page])
        skips = (f"--check-ignore={prefix}" for prefix in (self._ignored if ignored is None else ignored))
        times = f"--soak={self._soak_seconds}s", f"--up-timeout={up_timeout}s"
        return self._deploy(release, *checks, "--check-assets", *skips, *times)

    def _deploy(self, release, *flags):
        done = self._hosts[0].run(
            *self._agent, "deploy", "--release", release, *flags, "--", RELEASE_SCRIPT, release
        )
        self.output = done.stderr
        return done

    # --- The harm

    def _status(self):
        return json.loads(self._balancer.run(*self._lb, "status", "--format=json").stdout)

    def _watch_status(self):
        for _ in range(WATCH_SECONDS):
            time.sleep(1)
            for backend in self._status()["backends"]:
                if backend["severity"].lower() != "ok":
                    self._harm["called slow"] = backend["summary"]

    def _count_unfinished(self):
        return sum(map(self._row.application.count_unfinished, self._hosts))

    def _judge(self, closed_streams):
        for load in self._loads:
            if load.failures:
                self._harm["requests failed"] = str(load)
        ends_streams = self._case.event in (Event.OUTAGE, Event.RESTARTS_WITHOUT_AGENTS)
        times_out = self._case.event is Event.NETWORK_OUTAGE and self._row.has_short_timeout
        if closed_streams and not (ends_streams or times_out):
            self._harm["streams closed"] = closed_streams
        if "server ejected" in self._balancer.log():
            self._harm["ejected"] = self._balancer.log().partition("server ejected")[2].splitlines()[0]
        unfinished = self._count_unfinished() - self._unfinished_before
        allowed = UNFINISHED.get(self._case.event, 0) if self._row.has_database else 0
        if self._row.is_exempt and self._case.event is Event.REDEPLOY:
            allowed += 1
        if unfinished > allowed and self._case.event is not Event.NETWORK_OUTAGE:  # which interrupts checks
            self._harm["unfinished connections"] = unfinished
        if "deploy failed" not in self._harm:  # its host stays drained
            try:
                eventually(lambda: self._status()["severity"].lower() == "ok")
            except WaitTimeoutError:
                self._harm["status"] = self._balancer.status()


def _responds(address, port, path):
    """Unlike a bare connection, this request does not count as an unfinished connection."""
    try:
        return request((address, port), path, {"Host": HOST_NAME}).status < 400
    except OSError:
        return False


if __name__ == "__main__":
    cell = Cell.parse(sys.argv[2])
    scenario_main(lambda site: Trial(site, ROWS[cell.row], cell.case, *sys.argv[3:]).run())
