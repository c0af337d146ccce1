"""A model of HAProxy on virtual time. It covers only what affects requests, with measured timings.

Each worker has its own servers. Runtime API commands add, move, drain and remove them. Health checks mark
them UP or DOWN. A failed connection starts a check.

A reload starts a new worker from the configuration, without any drains or health check results. The old
worker finishes its requests and stops its health checks. A restart aborts all requests. The constants match
the default template.

A drained server still gets the requests of clients that have its cookie. A server in maintenance gets no
requests and no health checks, and the state file keeps it in maintenance in a new worker. A removal
never ends a maintenance. A failed member's server stays in the worker after its removal, in maintenance, and
returns from there.

In a backend that waits, a request that finds no server is held (`lb.sim.waiting`), and one failed connection
marks a server DOWN. A request that has waited is not retried once a server has received it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from functools import partial
from math import inf
from random import Random

from msgspec import Struct

from gossip.sim.schedule import Schedule
from lb.haproxy.backend.defaults import RETRIES
from lb.policy.health import Health
from lb.policy.holds import WantedStates
from lb.policy.plan import DEFAULT_WAIT, Plan, Server, ServerKey
from lb.policy.view import CheckState, ServerName, ServerView, Traffic, WorkerIdentity, WorkerView
from lb.sim.servers import ConnectFailure, Outcome, ServerProcess, SocketAddress
from lb.sim.waiting import WaitingRoom
from lb.sim.worker_server import DOWNINTER, FASTINTER, WorkerServer

CHECK_TIMEOUT = 2.0
TCP_RETRY = 1.0
"""Seconds after which TCP repeats a lost response, or the lost SYN of a health check."""
CONNECT_TIMEOUT, STICKY_CONNECT_TIMEOUT = 4.0, 12.0
MAX_SPREAD = 0.01
"""Seconds within which a new worker starts the first check of each server."""
TURNAROUND = 1.0
"""Seconds before a retry on the same server. A retry on another server is immediate."""
KEEPALIVE_TIMEOUT = 20.0
"""Seconds after which keepalive probes close a connection to an unresponsive host."""
DRAIN_DELAY = 0.005
"""Seconds until a drain takes effect."""
IDLE_POLL_INTERVAL = 1.0
"""Seconds between checks of whether a server that awaits maintenance has no requests."""
CHANGE_DELAY = 0.05
"""Seconds until a new server list takes effect through the Runtime API."""
STOPPED, CUT_OFF, WRONG = "HAProxy was stopped", "502: cut off", "answered by a server of another backend"
ABANDONED, NO_RESPONSE = "the client gave up", "502: the application sent no response"
RESTART_TIME = 0.3
"""Seconds for which HAProxy is unavailable during a restart."""
SERVER_TIMEOUT = 10.0
"""Seconds after which a request to a server that hangs gets a 504."""


class SimulatedRequest(Struct, eq=False):
    """A request in flight. `on_end` is called with the reason for its failure, or with "" on success."""

    number: int
    backend: str
    since: float
    duration: float  # seconds that a server needs to respond
    is_idempotent: bool
    on_end: Callable[[SimulatedRequest, str], None]
    cookie: ServerKey | None = None  # the server that the client's cookie names
    timeout: float = inf  # seconds after which the client gives up
    retries: int = RETRIES
    tries: int = 0
    addresses: list[SocketAddress] = []  # of all attempts
    server: WorkerServer | None = None  # the server of the latest attempt
    process: ServerProcess | None = None  # the process that last accepted the request
    sent_to: Server | None = None  # that server's line at the time of the connection
    is_stray: bool = False  # sent by a new worker to which the drains had not been applied yet
    waits_until: float = inf  # infinity unless the request has waited for a server

    @property
    def may_run_again(self) -> bool:
        """Whether HAProxy may retry the request after a server has received it."""
        return self.is_idempotent and self.waits_until == inf


class SimulatedWorker:
    """One HAProxy worker process."""

    def __init__(self, servers: Mapping[ServerKey, WorkerServer]) -> None:
        self.servers = dict(servers)
        self.removed: list[WorkerServer] = []  # removed servers, kept until their last requests have finished
        self.absent: dict[ServerName, WorkerServer] = {}  # removed servers that are kept in maintenance
        self.requests: dict[int, SimulatedRequest] = {}
        self.has_drains = False  # whether drains have been applied to this worker yet

    def serving_backends(self) -> set[str]:
        """Return the backends that have a server in rotation."""
        return {each.name.backend for each in self.servers.values() if each.gets_requests}

    def server_for(self, cookie: ServerKey) -> WorkerServer | None:
        """Return the server that `cookie` names. A removed server is closed only once it is idle."""
        busy = (each for each in self.removed if each.in_flight and each.line.key == cookie)
        return self.servers.get(cookie) or next(busy, None)

    def table(self) -> dict[ServerName, WorkerServer]:
        """Return the servers that ``show stat`` lists."""
        self.removed = [server for server in self.removed if server.in_flight]
        return {server.name: server for server in (*self.removed, *self.servers.values())}


class SimulatedHAProxy:
    """One HAProxy with its workers. `connect` returns the process at an address, or the connection error."""

    def __init__(
        self,
        schedule: Schedule,
        rng: Random,
        connect: Callable[[SocketAddress], ServerProcess | ConnectFailure],
        wait_for_server: float = 0.0,
        *,
        waits_by_default: bool = False,
        has_sessions: bool = False,
    ) -> None:
        self.on_worker: Callable[[], None] = lambda: None  # called when a new worker starts
        self.on_request: Callable[[Server], None] = lambda _: None  # called when a server is sent a request
        # called when a server accepts a request that has waited
        self.on_waited: Callable[[SimulatedRequest, WorkerServer], None] = lambda _request, _server: None
        # address -> when the latest health check that passed there began
        self.passed_check_at: dict[SocketAddress, float] = {}
        # member -> when a view last had its server DOWN, for another cause than the shared database
        self.reported_down_at: dict[str, float] = {}
        self._workers_started = 0
        self._disabled: frozenset[ServerKey] = frozenset()  # as in the state file
        self._wanted = WantedStates()
        self._schedule = schedule
        self._rng = rng
        self._has_sessions = has_sessions
        self._observes_errors = wait_for_server > 0 or not has_sessions
        self._connect_timeout = (
            STICKY_CONNECT_TIMEOUT if has_sessions and wait_for_server else CONNECT_TIMEOUT
        )
        self._connect = connect
        self._configured: tuple[Server, ...] = ()
        self._drained: frozenset[ServerKey] = frozenset()
        self._worker: SimulatedWorker | None = SimulatedWorker({})
        self._old: list[SimulatedWorker] = []
        self._waiting = WaitingRoom(
            schedule,
            DEFAULT_WAIT if waits_by_default else wait_for_server,
            self.is_serving,
            self._in_flight,
            self._end_wait,
            counts_from_outage=waits_by_default,
        )

    # --- the interface for the load balancer

    def change(self, plan: Plan) -> None:
        """Write the servers of `plan` to the configuration, and apply them through the Runtime API."""
        self._configured = plan.servers
        self._schedule.at(self._schedule.now + CHANGE_DELAY, partial(self._change, self._configured))

    def drain(self, keys: Collection[ServerKey]) -> None:
        """Drain the servers `keys` and all servers that are no longer configured. Undrain all others."""
        self._schedule.at(self._schedule.now + DRAIN_DELAY, partial(self._drain, frozenset(keys)))

    def want(self, states: WantedStates) -> None:
        """Keep exactly the servers in maintenance that `states` asks for."""
        self._schedule.at(self._schedule.now + DRAIN_DELAY, partial(self._want, states))

    def healths(self, servers: Collection[Server]) -> dict[ServerKey, Health]:
        """Return the health of those `servers` that the current worker has at the same address."""
        found = self._worker.servers if self._worker is not None else {}
        return {
            s.key: found[s.key].reported_health
            for s in servers
            if s.key in found and found[s.key].address == (s.host, s.port)
        }

    def view(self, taken_at: float) -> WorkerView | None:
        """Return all servers, or None while HAProxy is not running. `taken_at` is the caller's time."""
        if self._worker is None:
            return None
        self._old = [worker for worker in self._old if worker.requests]
        old = defaultdict[ServerName, int](int)
        for worker in self._old:
            for name, server in worker.table().items():
                old[name] += server.in_flight
        for removed in self._worker.removed:
            if removed.line.key in self._worker.servers:  # HAProxy has one row for the old and the new server
                old[removed.name] += removed.in_flight
        found = {name: ServerView(Traffic.DRAINED, old_requests=count) for name, count in old.items()}
        for name, server in self._worker.table().items():
            found[name] = server.view(old[name], self._schedule.now)
            if not server.is_up and found[name].is_down and server.check_state is not CheckState.FAILED:
                self.reported_down_at[server.line.member] = self._schedule.now
        return WorkerView(WorkerIdentity(self._workers_started, 0), taken_at, found)

    def is_serving(self, backend: str) -> bool:
        """Return whether `backend` has a server in rotation."""
        return self._worker is not None and backend in self._worker.serving_backends()

    def is_disabled(self, member: str) -> bool:
        """Return whether a server of `member` is in maintenance."""
        return any(key[0] == member for key in self._disabled)

    def requests_at(self, member: str) -> int:
        """Return how many requests the servers of `member` are working on, in all workers."""
        workers = [*self._old, self._worker] if self._worker is not None else []
        servers = (server for worker in workers for server in (*worker.removed, *worker.servers.values()))
        return sum(server.in_flight for server in servers if server.line.member == member)

    def is_drained(self, backend: str, address: SocketAddress) -> bool:
        """Return whether the current worker has drained the server of `backend` at `address`."""
        servers = self._worker.servers.values() if self._worker is not None else ()
        return any(
            each.is_drained and (each.name.backend, each.address) == (backend, address) for each in servers
        )

    def was_down(self, backend: str, address: SocketAddress, since: float) -> bool:
        """Return whether the server of `backend` at `address` is DOWN, or was marked DOWN after `since`."""
        servers = self._worker.servers.values() if self._worker is not None else ()
        found = (each for each in servers if (each.name.backend, each.address) == (backend, address))
        return any(not each.is_up or since < each.down_at < inf for each in found)

    def has_server(self, backend: str, address: SocketAddress) -> bool:
        """Return whether `backend` has a configured server at `address`."""
        return any((s.backend, s.host, s.port) == (backend, *address) for s in self._configured)

    def _change(self, wanted: tuple[Server, ...]) -> None:
        worker = self._worker
        if worker is None or wanted is not self._configured:
            return  # the next worker will read the configuration, or a newer change is pending
        servers = {server.key: server for server in wanted}
        for key in worker.servers.keys() - servers.keys():
            removed = worker.servers.pop(key)
            worker.removed.append(removed)
            if removed.name in self._wanted.kept:
                removed.begin_maintenance()
                worker.absent[removed.name] = removed
        serving = worker.serving_backends()
        for key, line in servers.items():
            if key not in worker.servers:
                self._add(line, worker, serving)
            worker.servers[key].line = line

    def _add(self, line: Server, worker: SimulatedWorker, serving: Collection[str]) -> None:
        if server := worker.absent.pop(line.full_name, None):
            worker.removed = [each for each in worker.removed if each is not server]
            self._end_maintenance(server, serving)
            self._check_after(DOWNINTER, worker, server)
        else:
            must_pass = line.backend in serving or self._waiting.limit > 0
            server = WorkerServer(line, self._schedule.now, is_up=not must_pass)
            server.is_drained = line.key in self._drained
            self._check_after(0.0, worker, server)
        worker.servers[line.key] = server
        if line.key in self._disabled:
            server.begin_maintenance()

    def _drain(self, keys: frozenset[ServerKey]) -> None:
        if self._worker is None:
            return
        self._worker.has_drains = True
        present = {server.key for server in self._configured}
        for key, worker_server in self._worker.servers.items():
            worker_server.is_drained = key in keys or key not in present or worker_server.is_disabled
        self._drained = keys

    def _want(self, states: WantedStates) -> None:
        """Do what `lb.haproxy.sync.admin_states` does with `states`."""
        self._wanted, worker = states, self._worker
        if worker is None:
            return
        names = {server.key: server.full_name for server in self._configured}
        unchanged = {key for key in self._disabled if key not in names or names[key] in states.undecided}
        present = *worker.servers.values(), *worker.removed
        busy = {each.name for each in present if each.in_flight and not each.is_disabled}
        if postponed := states.when_idle & busy:
            self._schedule.at(self._schedule.now + IDLE_POLL_INTERVAL, partial(self._want_again, states))
        maintenance = states.maintenance - postponed
        self._disabled = frozenset(key for key in names if names[key] in maintenance) | unchanged
        worker.absent = {name: server for name, server in worker.absent.items() if name in states.kept}
        serving = worker.serving_backends()
        for server in present:
            if server.name in maintenance and not server.is_disabled:
                server.begin_maintenance()
        for key, server in worker.servers.items():
            if key in self._disabled and not server.is_disabled:
                server.begin_maintenance()
            elif server.is_disabled and key in names and key not in self._disabled:
                self._end_maintenance(server, serving)

    def _want_again(self, states: WantedStates) -> None:
        if states is self._wanted:
            self._want(states)

    def _end_maintenance(self, server: WorkerServer, serving: Collection[str]) -> None:
        must_pass = server.name.backend in serving or server.name in self._wanted.must_pass
        server.end_maintenance(is_up=not must_pass)
        server.is_drained = server.line.key in self._drained

    # --- external operations

    def reload(self) -> None:
        """Start a new worker from the configuration."""
        if self._worker is not None:
            self._old.append(self._worker)
            self._start()

    def restart(self) -> None:
        """Stop HAProxy, aborting all requests, and start it again after `RESTART_TIME`."""
        workers = [*self._old, self._worker] if self._worker is not None else []
        self._old, self._worker = [], None
        for worker in workers:
            for request in list(worker.requests.values()):
                self._end(request, worker, STOPPED)
        while self._waiting.requests:
            self.send(self._waiting.requests.popitem()[1])  # fails, because there is no worker
        if workers:
            self._schedule.at(self._schedule.now + RESTART_TIME, self._start)

    def _start(self) -> None:
        self._workers_started += 1
        self._worker = worker = SimulatedWorker(
            {server.key: WorkerServer(server, self._schedule.now, is_up=True) for server in self._configured}
        )
        for key, worker_server in worker.servers.items():
            if key in self._disabled:
                worker_server.begin_maintenance()
            self._check_after(MAX_SPREAD * self._rng.random(), worker, worker_server)
        self.on_worker()

    # --- checks

    def _check_after(self, delay: float, worker: SimulatedWorker, server: WorkerServer) -> None:
        """Start the next check after `delay`, in place of the check that was scheduled."""
        server.check_at = at = self._schedule.now + delay
        self._schedule.at(at, partial(self._check, worker, server, at))

    def _check(self, worker: SimulatedWorker, server: WorkerServer, at: float) -> None:
        is_current = worker is self._worker and worker.server_for(server.line.key) is server
        if not is_current or server.check_at != at:
            return
        server.note_state(at)
        if server.is_disabled:
            self._check_after(DOWNINTER, worker, server)
            return
        server.check_at = inf
        self._send_check(worker, server, waited=0.0)

    def _send_check(self, worker: SimulatedWorker, server: WorkerServer, waited: float) -> None:
        found, at = self._connect(server.address), self._schedule.now
        if found is ConnectFailure.SILENT and not waited:
            self._schedule.at(at + TCP_RETRY, partial(self._send_check, worker, server, TCP_RETRY))
            return
        if isinstance(found, ServerProcess) and not found.passes_check:
            found = ConnectFailure.UNHEALTHY
        if isinstance(found, ServerProcess):
            self.passed_check_at[server.address] = at
        wait = CHECK_TIMEOUT - waited if found is ConnectFailure.SILENT else 0.0
        self._schedule.at(at + wait, partial(self._checked, worker, server, found))

    def _checked(
        self, worker: SimulatedWorker, server: WorkerServer, found: ServerProcess | ConnectFailure
    ) -> None:
        if not server.is_disabled:
            self._record_check(server, found if isinstance(found, ConnectFailure) else None)
        self._check_after(server.check_delay, worker, server)

    def _record_check(self, server: WorkerServer, failure: ConnectFailure | None) -> None:
        was_up = server.is_up
        server.record_check(failure)
        if was_up and not server.is_up:
            server.down_at = self._schedule.now

    # --- requests

    def send(self, request: SimulatedRequest) -> None:
        """Accept `request` from a client."""
        if self._worker is None:
            request.on_end(request, STOPPED)
            return
        self._worker.requests[request.number] = request
        self._dispatch(request, self._worker)

    def _dispatch(self, request: SimulatedRequest, worker: SimulatedWorker) -> None:
        """Choose a server and connect to it."""
        if request.number not in worker.requests:
            return
        in_rotation = [
            s for s in worker.servers.values() if s.name.backend == request.backend and s.gets_requests
        ]
        if in_rotation:
            self._waiting.note_serving(request.backend)
        others = [server for server in in_rotation if server is not request.server]
        sticky = worker.server_for(request.cookie) if request.cookie and not request.tries else None
        if sticky is not None and sticky.is_up:
            request.server = sticky
            self._connect_to(sticky, request, worker)
        elif not in_rotation and self._waiting.is_open(request.backend):
            self._waiting.hold(worker.requests.pop(request.number))
        elif not in_rotation:
            self._end(request, worker, "503: no server")
        elif not others:
            request.server = None  # retry the same server after a delay
            self._schedule.at(self._schedule.now + TURNAROUND, partial(self._dispatch, request, worker))
        else:
            # Round robin reaches every server before it returns to one.
            untried = [server for server in others if server.address not in request.addresses]
            request.server = self._rng.choice(untried or others)
            self._connect_to(request.server, request, worker)

    def _in_flight(self, backend: str) -> int:
        servers = self._worker.servers.values() if self._worker is not None else ()
        return sum(each.in_flight for each in servers if each.name.backend == backend)

    def _end_wait(self, request: SimulatedRequest, has_server: bool) -> None:
        if self._schedule.now >= request.since + request.timeout:
            request.on_end(request, ABANDONED)
        elif has_server:
            request.server, request.retries = None, RETRIES
            self.send(request)
        else:
            request.on_end(request, "503: no server after the wait")

    def _connect_to(self, server: WorkerServer, request: SimulatedRequest, worker: SimulatedWorker) -> None:
        if request.number not in worker.requests:
            return
        server.in_flight += 1
        request.tries += 1
        request.addresses.append(server.address)
        self.on_request(server.line)
        address, now = server.address, self._schedule.now
        process = self._connect(address)
        if isinstance(process, ServerProcess):
            request.process = process
            request.sent_to = server.line
            request.is_stray = not worker.has_drains
            if request.waits_until < inf:
                self.on_waited(request, server)
            process.on_death[request] = partial(self._lost, request, worker, server, request.tries)
            outcome = process.outcome(self._rng, is_idempotent=request.is_idempotent)
            ends_at = now + (SERVER_TIMEOUT if outcome is Outcome.TIMED_OUT else request.duration)
            if request.since + request.timeout < ends_at:
                outcome, ends_at = Outcome.ABANDONED, max(now, request.since + request.timeout)
            finish = partial(self._finish, request, worker, server, address, request.tries, outcome)
            self._schedule.at(ends_at, finish)
        else:
            wait = self._connect_timeout if process is ConnectFailure.SILENT else 0.0
            self._schedule.at(now + wait, partial(self._refused, request, worker, server, process))

    def _refused(
        self,
        request: SimulatedRequest,
        worker: SimulatedWorker,
        server: WorkerServer,
        failure: ConnectFailure,
    ) -> None:
        server.end_attempt(Outcome.NO_CONNECTION)
        if self._waiting.limit and server.is_up:
            server.is_unchecked = True  # ``on-error mark-down``
            self._record_check(server, ConnectFailure.SILENT)
        if (
            self._observes_errors
            and not server.is_checking
            and server.check_at > self._schedule.now + FASTINTER
        ):
            self._check_after(FASTINTER, worker, server)
        delay = 0.0 if failure is ConnectFailure.SILENT else TURNAROUND
        self._retry(request, worker, server, "503: no connection", delay)

    def _finish(
        self,
        request: SimulatedRequest,
        worker: SimulatedWorker,
        server: WorkerServer,
        address: SocketAddress,
        attempt: int,
        outcome: Outcome,
        silent_for: float = 0.0,
    ) -> None:
        """End the attempt, now that the server has had the time to respond or the client has given up."""
        process = request.process
        if request.tries != attempt or process is None or not process.is_running:
            return
        is_silent = self._connect(address) is ConnectFailure.SILENT
        if is_silent and silent_for < KEEPALIVE_TIMEOUT:
            again = partial(self._finish, request, worker, server, address, attempt, outcome)
            self._schedule.at(self._schedule.now + TCP_RETRY, partial(again, silent_for + TCP_RETRY))
            return
        del process.on_death[request]
        if is_silent:
            self._lost(request, worker, server, attempt)
            return
        server.end_attempt(outcome)
        if outcome is Outcome.ABANDONED:
            self._end(request, worker, ABANDONED)
        elif outcome is Outcome.CLOSED and request.may_run_again:
            self._retry(request, worker, server, NO_RESPONSE)
        elif outcome is Outcome.CLOSED:
            self._end(request, worker, NO_RESPONSE)
        else:
            self._end(request, worker, "" if process.backend == request.backend else WRONG)

    def _lost(
        self, request: SimulatedRequest, worker: SimulatedWorker, server: WorkerServer, attempt: int
    ) -> None:
        """Retry or fail a request whose connection was closed without a response."""
        if request.tries != attempt:
            return
        server.end_attempt(Outcome.CLOSED)
        if request.may_run_again:
            self._retry(request, worker, server, "502: no answer")
        else:
            self._end(request, worker, CUT_OFF)

    def _retry(
        self,
        request: SimulatedRequest,
        worker: SimulatedWorker,
        server: WorkerServer,
        reason: str,
        delay: float = 0.0,
    ) -> None:
        request.retries -= 1
        if request.retries < 0:
            self._end(request, worker, reason)
            return
        server.retried += 1
        is_sticky = self._has_sessions and request.cookie == server.line.key
        if is_sticky and server.is_up and request.retries:  # ``option redispatch -1``
            self._schedule.at(self._schedule.now + delay, partial(self._connect_to, server, request, worker))
        else:
            self._dispatch(request, worker)

    def _end(self, request: SimulatedRequest, worker: SimulatedWorker, reason: str) -> None:
        if worker.requests.pop(request.number, None) is not None:
            request.tries = -1
            request.on_end(request, reason)
