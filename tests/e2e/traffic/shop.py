"""The shop: four Django hosts behind two load balancers, and a Redis server that the health check queries.

The tests in this directory assert how the shop behaves during faults.
"""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from gossip.drain.holds import holds_in
from tests.support import forked
from tests.support.load import REQUEST_TIMEOUT, Http, Load, Traffic
from tests.support.site import TIMEOUT, Host, Site
from tests.support.waiting import eventually

HOSTS, BALANCERS = 4, 2
MAX_UNAVAILABLE = 1
"""What the default of 25% means for four hosts."""
FAULTS = ("answers-500", "drops-all", "truncates", "hangs")
AMPLE_THREADS = 1000
"""With fewer threads, pages that hang would occupy them all, and the health check would notice the fault."""
FEW_THREADS, PAGE_SECONDS = 10, 0.4
CAPACITY = HOSTS * FEW_THREADS / PAGE_SECONDS
"""Requests per second that a shop with `FEW_THREADS` can serve. Its pages wait, and need little CPU time."""
CLIENT_TIMEOUT = 5.0
BROKEN = "broken"
"""The kind of the requests for the URL that fails on every host."""
UP_TIMEOUT = 15
SHORT_OUTAGE, LONG_OUTAGE = 4, UP_TIMEOUT + 5
ROLLOUT_TIMEOUT = 300


class Database:
    """A Redis server on a Unix socket."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "redis"

    def start(self) -> float:
        """Start the server, and return the time at which it accepted a connection."""
        command = ["redis-server", "--port", "0", "--unixsocket", self.path, "--save", ""]
        self._process = subprocess.Popen([*command, "--logfile", "redis.log"], cwd=self.path.parent)
        eventually(self._accepts_connections, TIMEOUT, "the database", interval=0.01)
        return time.time()

    def stop(self) -> None:
        self._process.kill()
        self._process.wait(TIMEOUT)

    def _accepts_connections(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.path)) == 0


class Outage(NamedTuple):
    """What happened to a rollout during which the database was down."""

    reached_meanwhile: int  # the hosts that had the release when the database returned
    recovery: float  # seconds from that return until every load balancer had served a page
    exit_codes: list[int]


class Shop:
    """The running site and its database."""

    def __init__(self, site: Site, database: Database) -> None:
        self.site, self.database = site, database

    def load(
        self, rate: float = 100, *, broken_share: float = 0.0, path: str = "/", **options: float
    ) -> Load:
        """Return a load of `rate` requests per second. A quarter of the good requests is POSTs."""
        good = rate * (1 - broken_share)
        traffic = [
            Traffic("GET", 0.75 * good, Http("GET", path)),
            Traffic("POST", 0.25 * good, Http("POST", path)),
            Traffic(BROKEN, rate * broken_share, Http("GET", "/broken")),
        ]
        options.setdefault("timeout", REQUEST_TIMEOUT)  # requests pile up at slow and hung hosts
        return self.site.load([each for each in traffic if each.rate], **options)

    def load_at(self, utilization: float) -> Load:
        """Return a load that uses this share of `CAPACITY`, from clients that give up."""
        return self.load(utilization * CAPACITY, path=f"/{PAGE_SECONDS}", timeout=CLIENT_TIMEOUT)

    def remove_gossip(self) -> None:
        """Leave only the applications and HAProxy running."""
        for member in (*self.site.balancers, *self.site.hosts):
            member.kill_daemon()

    def start_rollout(self, release: str, *options: str) -> list[forked.Process]:
        """Start `gossip deploy` on all hosts at once. Only the soak can notice a broken page."""
        flags = f"--release={release}", "--check=/healthz", "--check-ignore=/", *options
        return [host.deploy(release, *flags) for host in self.site.hosts]

    def reached(self, release: str) -> list[Host]:
        return [host for host in self.site.hosts if host.release == release]

    def report(self, release: str) -> str:
        """Return the status and the output of each deploy, for an error message."""
        logs = [f"{host.name}:\n{host.deploy_log(release)}" for host in self.site.hosts]
        return "\n".join([self.site.balancers[0].status(), *logs])

    def roll_out_with_outage(self, load: Load, release: str, seconds: float) -> Outage:
        """Stop the database for `seconds` while the first host deploys and the other hosts wait."""
        for host in self.site.hosts:
            host.pause.touch()
        deploys = self.start_rollout(release, "--soak=5s", f"--up-timeout={UP_TIMEOUT}s")
        eventually(lambda: self.reached(release) and self._have_all_queued(), TIMEOUT, "the first command")
        self.database.stop()
        for host in self.site.hosts:
            host.pause.unlink()
        time.sleep(seconds)  # the length of the fault
        reached = len(self.reached(release))
        returned = self.database.start()
        recovery = self.wait_until_served(load, returned)
        return Outage(reached, recovery, [deploy.wait(ROLLOUT_TIMEOUT) for deploy in deploys])

    def wait_until_served(self, load: Load, since: float, host: Host | None = None) -> float:
        """Return the seconds from `since` until each load balancer has served a page, or one of `host`."""
        first: dict[str, float] = {}

        def have_all_served() -> bool:
            for each in load.exchanges:
                is_from_host = host is None or each.server == host.name
                if each.sent >= since and is_from_host and not each.problem:
                    first.setdefault(each.balancer, each.ended)
            return len(first) == BALANCERS

        eventually(have_all_served, ROLLOUT_TIMEOUT, self.site.balancers[0].status, interval=0.25)
        return max(first.values()) - since

    def _have_all_queued(self) -> bool:
        members = self.site.balancers[0].members()
        return sum(any(holds_in(tags)) for tags in members.values()) == HOSTS


@contextmanager
def open_shop(folder: Path, threads: int = AMPLE_THREADS) -> Iterator[Shop]:
    """Start the shop with ejection and the `haproxy` on the PATH, and stop it afterwards."""
    database = Database(folder)
    database.start()
    try:
        with Site(folder) as site:
            for _ in range(BALANCERS):
                site.add_balancer("[lb.backend.web]\neject = true\n")
            site.add_hosts(
                HOSTS, env={"DATABASE": str(database.path), "GUNICORN_CMD_ARGS": f"--threads {threads}"}
            )
            site.wait_until_idle()
            yield Shop(site, database)
    finally:
        database.stop()
