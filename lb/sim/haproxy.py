"""HAProxy on virtual time: as much of it as a request notices, with measured times.

Workers have servers, which commands add, move, drain and remove; checks and failed connections mark them. A
reload starts a new worker from the file, which knows neither drains nor checks; the old one finishes its
requests and checks nothing any more. A restart ends all requests. The figures are those of our template.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from lb.drain.drain_query import Look
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.policy.health import Health
from lb.sim.web import ConnectFailure, Web

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from random import Random

    from gossip.sim.schedule import Schedule
    from lb.policy.plan import Plan, Server, ServerKey
    from lb.sim.web import Place

INTER, FASTINTER, FALL, RISE = 0.5, 0.1, 2, 2
CHECK_TIMEOUT = 0.3
CONNECT_TIMEOUT = 0.5
ERROR_LIMIT = 3
RETRIES = 3
TURNAROUND = 1.0
"""Seconds until the same server is tried again; another one is tried at once."""
GIVE_UP = 2.5
"""Seconds after which keepalive probes end a connection to a host that is silent."""
COMMAND = 0.005
CHANGE = 0.05
"""Seconds until other servers are in force, by commands."""
STOPPED, CUT_OFF, WRONG = "HAProxy was stopped", "502: cut off", "answered by a server of another backend"
AWAY = 0.3
"""Seconds without HAProxy at a restart."""


class Request:
    """A request on its way; `on_end` gets why it failed, "" if it was answered."""

    __slots__ = (
        "backend",
        "is_repeatable",
        "is_stray",
        "number",
        "on_end",
        "retries",
        "sent_to",
        "server",
        "since",
        "takes",
        "tries",
        "web",
    )

    def __init__(
        self,
        number: int,
        backend: str,
        since: float,
        takes: float,
        *,
        is_repeatable: bool,
        on_end: Callable[[Request, str], None],
    ) -> None:
        self.number = number
        self.backend = backend
        self.since = since
        self.takes = takes  # seconds that a server works on it
        self.is_repeatable = is_repeatable
        self.on_end = on_end
        self.retries = RETRIES
        self.tries = 0
        self.server: Listed | None = None  # the one that has it, or had it last
        self.web: Web | None = None  # its process
        self.sent_to: Server | None = None  # the line of that server when HAProxy connected to it
        self.is_stray = False  # sent by a worker that did not know yet who leaves


class Listed:
    """One server of a worker."""

    __slots__ = (
        "answers",
        "errors",
        "health",
        "is_drained",
        "is_fresh",
        "is_up",
        "line",
        "name",
        "open",
        "streak",
    )

    def __init__(self, server: Server, *, is_up: bool) -> None:
        self.name = ServerName(server.backend, server.name)
        self.line = server
        self.is_up = is_up
        self.is_fresh = is_up  # up without a check: it falls at the first failure
        self.is_drained = False
        self.health = Health.UNKNOWN if is_up else Health.DOWN
        self.streak = 0  # checks in a row that contradict `is_up`
        self.errors = 0  # failed connections in a row
        self.open = 0
        self.answers = 0

    @property
    def place(self) -> Place:
        """The host and the port of the server."""
        return self.line.host, self.line.port

    @property
    def gets_requests(self) -> bool:
        """Whether new requests may go there."""
        return self.is_up and not self.is_drained

    def judge(self, refusal: ConnectFailure | None) -> None:
        """Process the result of a check."""
        contradicts = self.is_up is (refusal is not None)
        self.streak = self.streak + 1 if contradicts else 0
        if contradicts and (self.is_fresh or self.streak >= (FALL if self.is_up else RISE)):
            self.is_up = not self.is_up
            self.streak = self.errors = 0
        self.is_fresh = False
        self._tell(refusal)

    def fail(self, refusal: ConnectFailure) -> None:
        """Count a failed connection."""
        self.errors += 1
        if self.errors >= ERROR_LIMIT and self.is_up:
            self.is_up, self.streak, self.errors = False, 0, 0
            self._tell(refusal)

    def _tell(self, refusal: ConnectFailure | None) -> None:
        if self.is_up:
            self.health = Health.UP
        elif refusal is not None:
            self.health = Health.REFUSED if refusal is ConnectFailure.REFUSED else Health.DOWN

    @property
    def verdict(self) -> Health:
        """Its health in the words of `lb.haproxy.api.statistics`."""
        if not self.is_drained:
            return self.health
        return {Health.UP: Health.DRAINED, Health.UNKNOWN: Health.IDLE}.get(self.health, self.health)

    def row(self) -> ServerStatistics:
        """Return its line of ``show stat``."""
        status = "DOWN" if not self.is_up else "DRAIN" if self.is_drained else "UP"
        return ServerStatistics(status, self.open, answers=self.answers)


class Worker:
    """One process of HAProxy."""

    def __init__(self, servers: Mapping[ServerKey, Listed]) -> None:
        self.servers = dict(servers)
        self.removed: list[Listed] = []  # until their last requests have ended
        self.requests: dict[int, Request] = {}
        self.is_informed = False  # about drains; one that others started has to wait for that

    def table(self) -> dict[ServerName, ServerStatistics]:
        """Return what it answers to ``show stat``."""
        self.removed = [server for server in self.removed if server.open]
        return {server.name: server.row() for server in (*self.removed, *self.servers.values())}


class HAProxy:
    """One HAProxy. `connect` returns the process that accepts a connection, or why none does."""

    def __init__(
        self, schedule: Schedule, rng: Random, connect: Callable[[Place], Web | ConnectFailure]
    ) -> None:
        self.on_worker: Callable[[], None] = lambda: None  # a new worker runs
        self._schedule = schedule
        self._rng = rng
        self._connect = connect
        self._file: tuple[Server, ...] = ()
        self._worker: Worker | None = Worker({})
        self._old: list[Worker] = []

    # --- what the balancer says and asks

    def change(self, plan: Plan) -> None:
        """Have the servers of `plan`, in the file and by commands."""
        self._file = plan.servers
        self._schedule.at(self._schedule.now + CHANGE, partial(self._change, self._file))

    def drain(self, keys: Collection[ServerKey]) -> None:
        """Send no new requests to these servers, nor to those that the file no longer has."""
        self._schedule.at(self._schedule.now + COMMAND, partial(self._drain, frozenset(keys)))

    def healths(self, servers: Collection[Server]) -> dict[ServerKey, Health]:
        """Return the verdicts on `servers`."""
        found = self._worker.servers if self._worker is not None else {}
        return {
            s.key: found[s.key].verdict
            for s in servers
            if s.key in found and found[s.key].place == (s.host, s.port)
        }

    def look(self) -> Look | None:
        """Return the statistics of all workers, None while there is no HAProxy."""
        if self._worker is None:
            return None
        self._old = [worker for worker in self._old if worker.requests]
        return Look(1, self._worker.table(), tuple(worker.table() for worker in self._old))

    def lists(self, backend: str, place: Place) -> bool:
        """Return whether the file has a server at `place`."""
        return any((s.backend, s.host, s.port) == (backend, *place) for s in self._file)

    def _change(self, wanted: tuple[Server, ...]) -> None:
        worker = self._worker
        if worker is None or wanted is not self._file:
            return  # it will read the file, or a newer one is on its way
        servers = {server.key: server for server in wanted}
        for key in worker.servers.keys() - servers.keys():
            worker.removed.append(worker.servers.pop(key))
        serving = {listed.name.backend for listed in worker.servers.values() if listed.gets_requests}
        for key, server in servers.items():
            if key in worker.servers:
                worker.servers[key].line = server
            else:
                worker.servers[key] = listed = Listed(server, is_up=server.backend not in serving)
                self._check(worker, key, listed)

    def _drain(self, keys: frozenset[ServerKey]) -> None:
        if self._worker is None:
            return
        self._worker.is_informed = True
        present = {server.key for server in self._file}
        for key, listed in self._worker.servers.items():
            listed.is_drained = key in keys or key not in present

    # --- what others do to it

    def reload(self) -> None:
        """Start a new worker from the file."""
        if self._worker is not None:
            self._old.append(self._worker)
            self._start()

    def restart(self) -> None:
        """Stop it, and start it again a moment later."""
        workers = [*self._old, self._worker] if self._worker is not None else []
        self._old, self._worker = [], None
        for worker in workers:
            for request in list(worker.requests.values()):
                self._end(request, worker, STOPPED)
        if workers:
            self._schedule.at(self._schedule.now + AWAY, self._start)

    def _start(self) -> None:
        self._worker = worker = Worker({server.key: Listed(server, is_up=True) for server in self._file})
        for key, listed in worker.servers.items():
            first = self._schedule.now + INTER * self._rng.random()
            self._schedule.at(first, partial(self._check, worker, key, listed))
        self.on_worker()

    # --- checks

    def _check(self, worker: Worker, key: ServerKey, listed: Listed) -> None:
        if worker is self._worker and worker.servers.get(key) is listed:
            found = self._connect(listed.place)
            now = self._schedule.now
            wait = CHECK_TIMEOUT if found is ConnectFailure.SILENT else 0.0
            self._schedule.at(now + wait, partial(self._checked, worker, key, listed, found))

    def _checked(self, worker: Worker, key: ServerKey, listed: Listed, found: Web | ConnectFailure) -> None:
        listed.judge(found if isinstance(found, ConnectFailure) else None)
        pause = FASTINTER if listed.streak else INTER
        self._schedule.at(self._schedule.now + pause, partial(self._check, worker, key, listed))

    # --- requests

    def send(self, request: Request) -> None:
        """Have `request` answered."""
        if self._worker is None:
            request.on_end(request, STOPPED)
            return
        self._worker.requests[request.number] = request
        self._pass_on(request, self._worker)

    def _pass_on(self, request: Request, worker: Worker) -> None:
        """Choose a server and connect to it."""
        if request.number not in worker.requests:
            return
        able = [s for s in worker.servers.values() if s.name.backend == request.backend and s.gets_requests]
        others = [server for server in able if server is not request.server]
        if not able:
            self._end(request, worker, "503: no server")
        elif not others:
            request.server = None  # the same one again, after a while
            self._schedule.at(self._schedule.now + TURNAROUND, partial(self._pass_on, request, worker))
        else:
            request.server = self._rng.choice(others)
            self._connect_to(request.server, request, worker)

    def _connect_to(self, server: Listed, request: Request, worker: Worker) -> None:
        server.open += 1
        request.tries += 1
        place, now = server.place, self._schedule.now
        web = self._connect(place)
        if isinstance(web, Web):
            server.errors, request.web = 0, web
            request.sent_to = server.line
            request.is_stray = not worker.is_informed
            web.on_death[request] = partial(self._lost, request, worker, server, request.tries)
            finish = partial(self._finish, request, worker, server, web, place, request.tries)
            self._schedule.at(now + request.takes, finish)
        else:
            wait = CONNECT_TIMEOUT if web is ConnectFailure.SILENT else 0.0
            self._schedule.at(now + wait, partial(self._refused, request, worker, server, web))

    def _refused(self, request: Request, worker: Worker, server: Listed, refusal: ConnectFailure) -> None:
        server.open -= 1
        server.fail(refusal)
        self._retry(request, worker, "503: no connection")

    def _finish(
        self, request: Request, worker: Worker, server: Listed, web: Web, place: Place, attempt: int
    ) -> None:
        """The server has worked on the request for long enough."""
        if request.tries != attempt or not web.is_running:
            return
        if self._connect(place) is ConnectFailure.SILENT:
            lost = partial(self._lost, request, worker, server, attempt)
            self._schedule.at(self._schedule.now + GIVE_UP, lost)
            return
        del web.on_death[request]
        server.open -= 1
        server.answers += 1
        self._end(request, worker, "" if web.backend == request.backend else WRONG)

    def _lost(self, request: Request, worker: Worker, server: Listed, attempt: int) -> None:
        """The connection has ended without an answer."""
        if request.tries != attempt:
            return
        server.open -= 1
        if request.is_repeatable:
            self._retry(request, worker, "502: no answer")
        else:
            self._end(request, worker, CUT_OFF)

    def _retry(self, request: Request, worker: Worker, reason: str) -> None:
        request.retries -= 1
        if request.retries < 0:
            self._end(request, worker, reason)
        else:
            self._pass_on(request, worker)

    def _end(self, request: Request, worker: Worker, reason: str) -> None:
        if worker.requests.pop(request.number, None) is not None:
            request.tries = -1
            request.on_end(request, reason)
