"""HAProxy with one backend of the default template: load balancing, retries, health checks and counters.

HAProxy does not notice that a client has given up. The request stays in flight, and a late 200 counts as a
success. Only `Proxy.served` shows what the clients have received.
"""

from collections import Counter
from heapq import heappop, heappush
from itertools import count
from math import inf
from operator import attrgetter

from benchmarks.overload.application import Application, Request
from benchmarks.overload.scenario import Balance, Scenario
from lb.haproxy.backend.defaults import RETRIES
from lb.policy.view import (
    RESPONSE_TIME_WINDOW,
    AttemptCounters,
    Check,
    CheckState,
    ServerName,
    ServerView,
    Traffic,
)
from lb.sim.haproxy import CHECK_TIMEOUT
from lb.sim.servers import Outcome
from lb.sim.worker_server import DOWNINTER, FALL, FASTINTER, INTER

BACKEND = "web"
SERVER_TIMEOUT = 50.0


class ProxyServer:
    """One server in HAProxy."""

    def __init__(self, application: Application) -> None:
        self.application = application
        self.is_up = application.is_listening(0.0)
        self.is_drained = False
        self.in_flight = self.responses = self.errors = self.retried = self.faults = 0
        self.response_time = 0.0
        self.check_due = 0.0  # when the next check begins, or the running check ends
        self._check = Check(CheckState.PENDING)
        self._next_result: CheckState | None = None  # of the running check
        self._failed_checks = 0

    def view(self) -> ServerView:
        """Return the server's row of ``show stat``."""
        traffic = Traffic.DRAINED if self.is_drained else Traffic.ACTIVE
        return ServerView(
            traffic if self.is_up else Traffic.DOWN,
            check=self._check,
            requests=self.in_flight,
            responses=self.responses,
            errors=self.errors,
            attempts=AttemptCounters(self.application.received, self.retried, 0, self.faults),
            response_time=int(1000 * self.response_time) / 1000,
        )

    def count_response(self, seconds: float) -> None:
        """Count a response that has taken `seconds`."""
        self.responses += 1
        self.response_time += (seconds - self.response_time) / min(self.responses, RESPONSE_TIME_WINDOW)

    def mark_up(self) -> None:
        """Do what ``set server ... health up`` does."""
        self.is_up, self._failed_checks, self._check = True, 0, Check(self._check.state)

    def run_check(self, now: float, *, queues: bool) -> None:
        """Begin or end a health check. If it `queues`, it waits for a worker."""
        if self._next_result is None:
            wait = self.application.queue_time(now) if queues else 0.0
            if not self.application.is_listening(now):
                self._next_result = CheckState.REFUSED
            elif wait > CHECK_TIMEOUT or self.application.is_frozen(now):
                self._next_result, wait = CheckState.SLOW, CHECK_TIMEOUT
            else:
                self._next_result = CheckState.PASSED
            if wait:
                self.check_due = now + wait
                return
        result, self._next_result = self._next_result, None
        self._failed_checks = 0 if result is CheckState.PASSED else self._failed_checks + 1
        is_changing = self.is_up and 0 < self._failed_checks < FALL
        self.is_up = is_changing or not self._failed_checks
        self._check = Check(result, is_changing=is_changing)
        interval = INTER if self.is_up else DOWNINTER
        self.check_due = now + (FASTINTER if is_changing else interval)


class Proxy:
    """HAProxy and the applications behind it. Call its methods in the order of their times."""

    def __init__(self, scenario: Scenario) -> None:
        self.servers = {
            ServerName(BACKEND, f"web-{number}"): ProxyServer(Application(host))
            for number, host in enumerate(scenario.hosts, 1)
        }
        self.served = Counter[int]()  # the good responses in time, by the second of their request
        self._scenario = scenario
        self._rotation: list[ProxyServer] = []
        self._cookies: dict[int, ProxyServer] = {}
        self._turns, self._numbers = count(), count()
        # A heap of the attempts in flight: their end, number, server, outcome, request and remaining retries.
        self._attempts: list[tuple[float, int, ProxyServer, Outcome, Request, int]] = []

    def update_rotation(self, now: float) -> None:
        """Run the health checks that are due, and apply the servers' states."""
        for server in self.servers.values():
            if now >= server.check_due:
                server.run_check(now, queues=self._scenario.checks_queue)
        self._rotation = [each for each in self.servers.values() if each.is_up and not each.is_drained]

    def send(self, request: Request) -> None:
        """Accept `request` from a client."""
        self.advance(request.sent_at)
        server = self._cookies.get(request.client)
        if server is None or not server.is_up:
            server = self._choose(request, self._rotation)
        self._attempt(server, request, RETRIES, request.sent_at)

    def advance(self, now: float = inf) -> None:
        """End the attempts that are due."""
        attempts = self._attempts
        while attempts and attempts[0][0] <= now:
            end, _, server, outcome, request, retries = heappop(attempts)
            server.in_flight -= 1
            if outcome is Outcome.SUCCESS:
                server.count_response(end - request.sent_at)
                if request.is_long_poll or end <= request.sent_at + self._scenario.client_timeout:
                    self.served[int(request.sent_at)] += 1
            elif outcome is Outcome.ERROR:
                server.count_response(end - request.sent_at)
                server.errors += 1
            else:
                server.faults += 1
                if outcome is Outcome.CLOSED and request.is_idempotent and retries:
                    server.retried += 1
                    others = [each for each in self._rotation if each is not server]
                    self._attempt(self._choose(request, others or self._rotation), request, retries - 1, end)

    def _choose(self, request: Request, servers: list[ProxyServer]) -> ProxyServer | None:
        if not servers:
            return None
        balance, turn = self._scenario.balance, next(self._turns) % len(servers)
        if balance is Balance.SOURCE:
            return servers[request.client % len(servers)]
        if balance is Balance.LEAST_CONNECTIONS:
            return min(servers[turn:] + servers[:turn], key=attrgetter("in_flight"))
        if balance is Balance.COOKIE:
            self._cookies[request.client] = servers[turn]
        return servers[turn]

    def _attempt(self, server: ProxyServer | None, request: Request, retries: int, now: float) -> None:
        if server is None:
            return  # the client gets a 503
        server.in_flight += 1
        end, outcome = server.application.accept(request, now)
        if end > now + SERVER_TIMEOUT:
            end, outcome = now + SERVER_TIMEOUT, Outcome.TIMED_OUT
        heappush(self._attempts, (end, next(self._numbers), server, outcome, request, retries))
