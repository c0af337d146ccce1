"""A seeded model of the requests during a rollout, and of the 4xx that a load balancer counts."""

from collections import defaultdict
from itertools import cycle
from random import Random
from typing import NamedTuple

from gossip.deploy.client_errors import ClientErrorJudge, Reading
from gossip.deploy.soak import MAX_EXTENSION
from gossip.deploy.steps import SOAK_INTERVAL
from gossip.drain.hold_query import WHOLE_SHARE, Balancing, ClientErrors, Counters
from gossip.drain.thresholds import MIN_SOAK_RESPONSES

SOAK_SECONDS = 10


class Site(NamedTuple):
    hosts: int
    balancing: Balancing
    pages: float  # per second
    files: int  # of each page; the release has renamed them all
    file_polls: int = 1  # over which a page's files are spread
    scans: float = 0  # requests per second
    pinned_to: int | None = None  # the host that the scanner's cookie names
    is_round_robin: bool = True
    rejects_pages: bool = False  # whether the release is bad


class SoakModel:
    """The soak of one host. The hosts with lower numbers already run the release, and are not peers."""

    def __init__(self, site: Site, host: int, rng: Random) -> None:
        self.site, self.host, self.rng = site, host, rng
        self.responses, self.errors = [0] * site.hosts, [0] * site.hosts
        self.turns = cycle(rng.sample(range(site.hosts), site.hosts))
        self.due_files = defaultdict(list)  # by poll: the host of each file's page

    def rejects(self) -> bool:
        judge = ClientErrorJudge()
        for poll in range(int((SOAK_SECONDS + MAX_EXTENSION) / SOAK_INTERVAL)):
            self.serve(poll)
            judge.add({"lb": self.reading()})
            is_extended = judge.is_suspect or self.responses[self.host] < MIN_SOAK_RESPONSES
            if judge.rejects or (poll * SOAK_INTERVAL >= SOAK_SECONDS and not is_extended):
                break
        return judge.rejects

    def serve(self, poll: int) -> None:
        site = self.site
        has_cookie = site.balancing is not Balancing.REQUESTS
        for _ in self.arrivals(site.scans):
            is_pinned = has_cookie and site.pinned_to is not None
            self.respond(site.pinned_to if is_pinned else self.balance(), is_error=True)
        for _ in self.arrivals(site.pages):
            host = self.balance()
            is_rejected = site.rejects_pages and host <= self.host
            self.respond(host, is_error=is_rejected)
            for _ in range(0 if is_rejected else site.files):
                self.due_files[poll + int(self.rng.random() * site.file_polls)].append(host)
        for origin in self.due_files.pop(poll, ()):
            host = origin if has_cookie else self.balance()
            self.respond(host, is_error=(host <= self.host) != (origin <= self.host))

    def arrivals(self, rate: float):
        time = 0.0
        while rate and (time := time + self.rng.expovariate(rate)) < SOAK_INTERVAL:
            yield time

    def balance(self) -> int:
        return next(self.turns) if self.site.is_round_robin else int(self.rng.random() * self.site.hosts)

    def respond(self, host: int, *, is_error: bool) -> None:
        self.responses[host] += 1
        self.errors[host] += is_error

    def reading(self) -> Reading:
        is_last = self.host == self.site.hosts - 1
        peers = slice(self.host) if is_last else slice(self.host + 1, None)
        share = WHOLE_SHARE // (1 + len(self.responses[peers]))
        return Reading(
            Counters(self.responses[self.host], 0, sum(self.responses[peers])),
            ClientErrors(self.errors[self.host], sum(self.errors[peers]), share, self.site.balancing),
        )


def rejected_rollouts(hosts: int, balancing: Balancing, pages: float, scanner: str, runs: int) -> int:
    """Return how many rollouts of a good release some host rejects. `scanner` is none, free or pinned."""
    rng, rejected = Random(f"{hosts} {balancing} {pages} {scanner}"), 0
    for _ in range(runs):
        site = Site(
            hosts,
            balancing,
            pages,
            files=rng.choice((2, 5, 20, 29, 30, 60)),
            file_polls=rng.choice((1, 4)),
            scans=0 if scanner == "none" else rng.choice((0.5, 3, 30)),
            pinned_to=rng.randrange(hosts) if scanner == "pinned" else None,
            is_round_robin=rng.random() < 0.5,
        )
        rejected += any(SoakModel(site, host, rng).rejects() for host in range(hosts))
    return rejected
