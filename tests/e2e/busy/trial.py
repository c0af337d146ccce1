"""Runs one cell on a busy site, and judges the cell only by what the clients receive.

The servers run at half of their capacity. Each browser pauses for several seconds between two requests, so
an old worker still has most connections when the event follows the change. One further server has opened its
port but never responds, like an application that is still loading.
"""

import os
import signal
import socket
import time
from collections import Counter
from contextlib import contextmanager, suppress
from typing import NamedTuple

from tests.applications import busy_server
from tests.e2e.busy.browsers import Browsers
from tests.e2e.busy.changes import reloading, renew_certificate, write_certificate
from tests.e2e.busy.grid import Change, Event
from tests.e2e.busy.streams import Streams
from tests.e2e.departures.grid import Cookie, haproxy_folder
from tests.e2e.departures.trial import LEAVE_TIMEOUT
from tests.support.agents import OURS
from tests.support.certificates import client_context
from tests.support.load import HTTP_PORT, HTTPS_PORT, MAX_STALL, REQUEST_TIMEOUT, Traffic
from tests.support.site import APPLICATION_PORT, BALANCER, TIMEOUT
from tests.support.waiting import WaitTimeoutError, eventually

LOADING_PORT, MOVED_PORT = APPLICATION_PORT - 1, APPLICATION_PORT + 1
EXTRA_HANG = 10
"""The most seconds for which a hung server stays hung while a request is unanswered."""
SETTINGS = """\
[lb]
mode = "{cell.mode}"
wait_for_server = "{wait}"
[lb.haproxy]
hard_stop_after = "{hard_stop_after}"
# On a slow machine, a browser's pause would reach the default of 10 s, and race with that timeout.
timeout_http_keep_alive = "1h"
[lb.routes]
"*" = "web"
[lb.backend.web]
"""
HTTPS = f"""\
[lb.https]
certificates = "{{folder}}/certificates"
listen = ["{{address}}:{HTTPS_PORT}"]
redirect = false
"""


class Size(NamedTuple):
    servers: int
    browsers: int
    streams: int


FULL_SIZE, SMALL_SIZE = Size(20, 1500, 2000), Size(6, 240, 20)


class Result(NamedTuple):
    requests: int
    failed: dict[str, int]  # by problem
    highest_share: float  # of a server, in any period in which each browser sends once; 1 is a fair share
    moved: int  # browsers with the cookie of a healthy server
    misrouted: int  # requests at a server that was known to be hung, or at its former port
    closed_streams: int

    @property
    def faults(self):
        found = {name for name in ("failed", "moved", "misrouted", "closed_streams") if getattr(self, name)}
        return found | {"flood"} if self.highest_share > 2 else found


class Trial:
    """The site of one cell. The event happens to `host`, and the other hosts stay healthy."""

    def __init__(self, site, cell, size, program=BALANCER):
        self.site, self.cell, self.size = site, cell, size
        self.balancer = site.new_balancer(program=program)
        self.host = site.new_host(flags={"leave-timeout": LEAVE_TIMEOUT})
        self._tls = client_context() if cell.change is Change.RENEWAL else None
        self._browsers = Browsers(size.browsers, self._tls)
        self._healthy = set()
        self._misrouted = 0
        # An earlier release sends requests to the server that is still loading, and never responds.
        expects_stall = cell.event is Event.HANG or program != BALANCER
        self._max_stall = REQUEST_TIMEOUT if expects_stall else MAX_STALL
        self._start_balancer()

    def run(self):
        """Make the change and the event under load, and return the `Result`."""
        size, port = self.size, HTTPS_PORT if self._tls else HTTP_PORT
        traffic = Traffic("browser", size.servers * busy_server.CAPACITY / 2, self._browsers)
        # `host` gets no stream, because a stream would delay its stop beyond the old worker's last requests.
        with self._other_hosts(), Streams(self.balancer.address, port, size.streams, self._tls) as streams:
            self._start_host()
            if self.cell.change is Change.ROLLBACK:
                self._add_route()
            with self.site.load(
                [traffic], max_in_flight=size.browsers, max_stall=self._max_stall
            ) as self._load:
                self._wait_for_all_browsers()
                # A late first response would replace the cookie that its browser has got meanwhile.
                eventually(self._browsers.have_first_responses, what="each browser's first response")
                self._change()
                self._event()
                self._load.wait_for(size.browsers * 3 // 2)  # also requests on new connections
            if not self.cell.may_reload:
                eventually(lambda: self._count_workers() == 1, what="the end of an old worker")
            renews_cookie = self.cell.cookie is Cookie.STICKY
            moved = self._browsers.count_moved(self._healthy, renews_cookie=renews_cookie)
            return Result(
                requests=len(self._load.exchanges),
                failed=self._load.problems,
                highest_share=self._highest_share(),
                moved=0 if self.cell.cookie is Cookie.NONE else moved,
                misrouted=self._misrouted,
                closed_streams=streams.count_closed(),
            )

    def _start_balancer(self):
        cell = self.cell
        self.balancer.env["PATH"] = f"{haproxy_folder(cell.haproxy)}:{os.environ['PATH']}"
        # A needless reload must close the streams within the test, and a necessary reload must not.
        hard_stop_after = "20m" if cell.may_reload else "15s"
        settings = SETTINGS.format(
            cell=cell, wait="30s" if cell.waits else "off", hard_stop_after=hard_stop_after
        )
        if cell.cookie is not Cookie.NONE:
            settings += f'{cell.cookie} = "server"\n'
        if self._tls:
            write_certificate(self.balancer, days=60)
            settings += HTTPS
        self.balancer.start(settings, None)

    @contextmanager
    def _other_hosts(self):
        half = self.size.servers // 2
        for count in half, half - 1:
            ports = range(APPLICATION_PORT, APPLICATION_PORT + count)
            host = self.site.new_host(flags={"service": [f"web={port}" for port in ports]})
            host.serve(*busy_server.command(host.address, *ports))
            host.start_daemon()
            self._healthy |= {f"{host.address}:{port}" for port in ports}
        self._wait_until_up(len(self._healthy))
        loading = self.site.new_host(flags={"service": f"web={LOADING_PORT}"})
        with socket.create_server((loading.address, LOADING_PORT), backlog=4096):
            loading.start_daemon()
            self._wait(lambda: self.balancer.servers().get(loading.name) == "DOWN")
            yield

    def _start_host(self):
        if self.cell.event is Event.STOP:
            self.host.serve_with_agent(*self._application())
        else:
            self.host.flags |= {"service": None, "tag": f"svc.web={APPLICATION_PORT}"}
            self.host.serve(*self._application())
            self.host.start_daemon()
        self._wait_until_up(self.size.servers)
        self._wait(lambda: f" {self.host.address}:" in self.balancer.config.read_text())

    def _application(self):
        return busy_server.command(self.host.address, APPLICATION_PORT, MOVED_PORT)

    def _change(self):
        match self.cell.change:
            case Change.ROUTE:
                self._add_route()
            case Change.SETTING:
                self._add_setting("[lb.backend.web]", 'timeout_server = "70s"')
            case Change.RENEWAL:
                renew_certificate(self.balancer, self._tls)
            case Change.ROLLBACK:
                with reloading(self.balancer):
                    self._command("rollback")
            case Change.RESTART:
                self.balancer.restart_daemon()

    def _add_route(self):
        self._add_setting("[lb.routes]", '"new.example.com" = "web"')

    def _add_setting(self, table, line):
        settings = self.balancer.settings
        settings.write_text(settings.read_text().replace(table, f"{table}\n{line}"))
        with reloading(self.balancer):
            self.balancer.daemon.send_signal(signal.SIGHUP)

    def _event(self):
        match self.cell.event:
            case Event.STOP:
                self.host.stop_daemon()
            case Event.DEPLOY:
                self._deploy()
            case Event.HANG:
                self._hang()
            case Event.MOVE:
                self._move()

    def _deploy(self):
        host = self.host
        script = "touch stopping; until [ -e started ]; do sleep 0.1; done"
        deploy = host.spawn([*OURS, "deploy", "--", "timeout", str(TIMEOUT), "sh", "-c", script], "v2.log")
        eventually((host.folder / "stopping").exists, what=lambda: host.deploy_log("v2"))
        host.server.kill()
        host.server.wait(TIMEOUT)
        host.serve(*self._application())
        (host.folder / "started").touch()
        assert deploy.wait(TIMEOUT) == 0, host.deploy_log("v2")

    def _hang(self):
        """Hang the application, and resume it in time for its responses to show which requests it got."""
        self.host.signal_application(signal.SIGSTOP)
        self._wait(lambda: self.balancer.servers().get(self.host.name) in ("DOWN", "MAINT"))
        down_at = time.time()
        self._load.wait_for(self.size.browsers // 2)
        while_down = self._browsers.exchanges_since(down_at)

        def have_ended():
            return all(each.ended for each in while_down)

        # A request that is still on its way to HAProxy could rightly reach the resumed server.
        with suppress(WaitTimeoutError):  # a misrouted request ends only when its server is resumed
            eventually(have_ended, EXTRA_HANG)
        self.host.signal_application(signal.SIGCONT)
        self._wait_for_all_browsers()
        eventually(have_ended, what="the end of the requests")
        self._count_misrouted(while_down)

    def _move(self):
        if self.cell.change is Change.ROLLBACK:
            self._command("unfreeze")
        assert self.host.gossip("tags", "--set", f"svc.web={MOVED_PORT}").returncode == 0
        self._wait(lambda: f"{self.host.address}:{MOVED_PORT}" in self.balancer.config.read_text())
        self._wait_for_all_browsers()
        self._count_misrouted(self._wait_for_all_browsers())

    def _count_misrouted(self, exchanges):
        self._misrouted = sum(each.server == f"{self.host.address}:{APPLICATION_PORT}" for each in exchanges)

    def _highest_share(self):
        served = [
            each.server for each in sorted(self._load.exchanges, key=lambda each: each.sent) if each.server
        ]
        period = self.size.browsers
        periods = (served[first : first + period] for first in range(0, len(served), period // 4))
        most = max(max(Counter(servers).values()) for servers in periods)
        return round(most / (period / len(self._healthy)), 2)

    def _count_workers(self):
        return self.balancer.ask_haproxy("show proc", "m").split().count("worker")

    def _command(self, name):
        done = self.balancer.command(name)
        assert done.returncode == 0, done

    def _wait_for_all_browsers(self):
        return self._load.wait_for(self.size.browsers)

    def _wait_until_up(self, count):
        self._wait(lambda: Counter(self.balancer.servers().values())["UP"] == count)

    def _wait(self, condition):
        eventually(condition, what=self.balancer.status)
