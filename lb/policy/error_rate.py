"""Counts how each server's attempts have ended, and what each backend's clients have received. No I/O.

The load balancer's counters start again at each reload, and whenever a server is added anew. `ErrorRates`
adds up their increases, so its counts never go back. Ejection, soaks and `lb.policy.assessment` read these
counts.

An attempt has failed if it got a 5xx, if a 2xx response was truncated, or if it ended without a final header.
No counter shows the last two cases exactly, so `_ends` counts only the failures that it has evidence for:

- An attempt without a final header may still be in flight, or may be a WebSocket. Only the backend's counters
  tell a WebSocket's 101 from an interim 100 or 103, and only at its end.
- A server abort need not truncate a response. A server also resets a WebSocket, or an upload that it rejects.

`tests/support/exchanges` records the counters of a real HAProxy for each kind of exchange.

A backend's counts include the 502, 503 and 504 that the load balancer generated, and the requests whose
connection it closed without a response. A request that succeeded on a retry is a success for the backend.
"""

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Iterator
from math import inf
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import astuple, replace

from gossip.drain.thresholds import WINDOW
from lb.policy.response_time import time_between
from lb.policy.view import (
    NO_RESPONSES,
    AttemptCounters,
    BackendView,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerView,
)

BUCKET_TIME = 1.0
"""Increases within this many seconds are stored as one, which bounds the memory for each server."""
MAX_POLL_INTERVAL = 1.1
"""Seconds in which new responses are noticed. An earlier view is older only if nothing has happened since."""
MAX_RETRY_DELAY = 1.1
"""Seconds from a refused connection until its retry: HAProxy's turnaround time, and a margin."""


class ServersOf(Struct, frozen=True):
    """All servers of a backend together, including those that have left or been deployed since."""

    backend: str


Subject = ServerName | ServersOf | str
"""A server, a backend's servers, or a backend by its name."""


class _Open(Struct, frozen=True, gc=False):
    """Upper bounds on a server's requests in flight."""

    waiting: int = 0  # for any response header
    informed: int = 0  # with only a 1xx header: WebSockets, or requests that wait for their final header
    declined: int = 0  # with a final status other than 2xx
    credited: int = 0  # the `informed` requests that already count as responses
    maybe_ended: int = 0  # the `informed` requests that may be among the backend's ended WebSockets


_NOTHING_OPEN = _Open()


class _Bucket(Struct, frozen=True, gc=False):
    """A subject's totals before and after the responses that were first seen at the time `at`."""

    at: float
    since: float  # the responses have arrived after this time
    before: Responses
    after: Responses


_SEEN_AT = attrgetter("at")


class ErrorRates:
    """The responses of each server and backend. A subject is forgotten when the load balancer drops it.

    Other threads may read the counts while one thread is in `observe`.
    """

    def __init__(self) -> None:
        self._view: WorkerView | None = None
        self._open: dict[ServerName, _Open] = {}
        self._counted: dict[str, BackendView] = {}  # the highest values of each backend's counters
        self._with_tunnels: set[str] = set()  # the backends in which a WebSocket has ended
        self._totals: dict[Subject, Responses] = {}
        self._buckets: dict[Subject, deque[_Bucket]] = {}  # oldest first
        self._retried_at: dict[ServerName, float] = {}  # when the counter of retries last increased
        self._sent_5xx_at: dict[Subject, float] = {}

    def observe(self, view: WorkerView) -> None:
        """Count the responses since the previous view. Those in the first view are of unknown age."""
        previous, self._view = self._view, view
        if previous is None or (view.servers is previous.servers and view.backends is previous.backends):
            return
        since = max(previous.taken_at, view.taken_at - MAX_POLL_INTERVAL)
        if view.identity != previous.identity:
            previous = view if _has_inherited_counters(view) else WorkerView()
            self._open, self._counted = {}, {}
        for subject, increase in self._received(previous, view):
            if increase != NO_RESPONSES:
                self._add(subject, increase, since, view.taken_at)
        backends = {*view.backends, *map(ServersOf, view.backends)}
        for subject in self._totals.keys() - view.servers.keys() - backends:
            del self._totals[subject], self._buckets[subject]
            self._sent_5xx_at.pop(subject, None)
        for name in self._open.keys() - view.servers.keys():
            del self._open[name]
        for name in self._retried_at.keys() - view.servers.keys():
            del self._retried_at[name]
        # A deploy passes through maintenance. The next release must not be blamed for earlier errors.
        maintenance = Traffic.MAINTENANCE  # Python 3.11 looks up the members of an enum slowly
        for name, server in view.servers.items():
            if server.traffic is maintenance and name in self._buckets:
                self._buckets[name].clear()

    def total(self, subject: Subject) -> Responses:
        """Return all responses so far. For those since some moment, subtract the total of that moment."""
        return self._totals.get(subject, NO_RESPONSES)

    def recent(self, subject: Subject, now: float, window: float = WINDOW) -> Responses:
        """Return the responses of the last `window` seconds. Only `WINDOW` seconds of traffic are stored."""
        return self.recent_with_span(subject, now, window)[0]

    def recent_with_span(
        self, subject: Subject, now: float, window: float = WINDOW
    ) -> tuple[Responses, float]:
        """Return the `recent` responses, and the seconds that they cover: `window` or slightly more."""
        buckets = tuple(self._buckets.get(subject, ()))  # copying is atomic, and iterating is not
        first = bisect_right(buckets, now - window, key=_SEEN_AT)
        if first == len(buckets):
            return NO_RESPONSES, window
        recent = buckets[-1].after - buckets[first].before
        if recent.errors > recent.total:  # the header of a truncated response may be older than the window
            recent = replace(recent, total=recent.errors)
        return recent, max(window, now - buckets[first].since)

    def waiting(self, server: ServerName) -> int:
        """Return the server's requests that have no response header yet.

        A server that is being judged gets credit for them. Failures often end sooner than successes, so a
        server that has just begun to serve long polls would otherwise seem to fail all of them.
        """
        return self._open.get(server, _NOTHING_OPEN).waiting

    def may_retry(self, server: ServerName, now: float) -> bool:
        """Return whether a request may be waiting to connect to `server` again.

        HAProxy does not count such a request as in flight, and sends it even to a server in maintenance.
        """
        return now < self._retried_at.get(server, -inf) + MAX_RETRY_DELAY

    def has_sent_5xx(self, subject: Subject, now: float) -> bool:
        """Return whether `subject` has sent a 5xx recently. Its other errors have no valid response."""
        return now < self._sent_5xx_at.get(subject, -inf) + WINDOW

    def has_streams(self, name: ServerName, server: ServerView) -> bool:
        """Return whether a request is open after its response header: a WebSocket, event stream or download.

        An abandoned request may still count as waiting. It then hides one stream, but never a WebSocket.
        """
        still_open = self._open.get(name, _NOTHING_OPEN)
        return still_open.informed > 0 or server.unfinished_responses(still_open.waiting) > 0

    def _received(self, before: WorkerView, after: WorkerView) -> Iterator[tuple[Subject, Responses]]:
        """Yield the counts of each server and backend between the two views."""
        counted = {name: self._counted.get(name, each) for name, each in before.backends.items()}
        backends = {name: _backend_increase(counted.get(name), each) for name, each in after.backends.items()}
        self._counted = {name: _highest(counted.get(name), each) for name, each in after.backends.items()}
        self._with_tunnels &= after.backends.keys()
        self._with_tunnels |= {name for name, each in after.backends.items() if each.tunnels}
        ends: dict[str, list[_Ends]] = defaultdict(list)
        with_departure = {name.backend for name in before.servers.keys() - after.servers.keys()}
        for name, server in after.servers.items():
            previous = before.servers.get(name, _NEW_SERVER)
            if server is previous or _counters(server) == _counters(previous):
                continue
            has_fewer_responses = (server.responses or 0) < (previous.responses or 0)
            if has_fewer_responses or server.attempts.started < previous.attempts.started:
                previous, self._open[name] = _NEW_SERVER, _NOTHING_OPEN  # the counters have started again
                with_departure.add(name.backend)
            now, then = server.attempts, previous.attempts
            if now.retried > then.retried or now.redispatched > then.redispatched:
                self._retried_at[name] = after.taken_at
            if server.responses is None:
                continue
            if server.errors > previous.errors:
                self._sent_5xx_at[name] = after.taken_at
            was_open, shared = self._open.get(name, _NOTHING_OPEN), backends.get(name.backend, BackendView())
            ended = _ends(previous, server, was_open, shared, has_tunnels=name.backend in self._with_tunnels)
            self._open[name] = ended.still_open
            ends[name.backend].append(ended)
            streams = server.unfinished_responses(ended.still_open.waiting)
            new_streams = streams - previous.unfinished_responses(was_open.waiting)
            finished = max(0, server.responses - (previous.responses or 0) - new_streams)
            timed, seconds = time_between(previous, server, finished, after.thread_groups)
            yield name, replace(ended.responses, timed=timed, seconds=seconds)
        for backend, increase in backends.items():
            if increase.errors:
                self._sent_5xx_at[backend] = after.taken_at
            received = _of_backend(increase, ends[backend])
            yield backend, received
            if backend in with_departure:  # the last responses of that server are only in the backend's count
                yield ServersOf(backend), received - received.denials
            else:
                yield ServersOf(backend), sum((each.responses for each in ends[backend]), NO_RESPONSES)

    def _add(self, subject: Subject, increase: Responses, since: float, now: float) -> None:
        before = self.total(subject)
        after = self._totals[subject] = before + increase
        buckets = self._buckets.get(subject)
        if buckets is None:
            buckets = self._buckets[subject] = deque(maxlen=int(WINDOW / BUCKET_TIME) + 1)
        if buckets and now < buckets[-1].at + BUCKET_TIME:
            buckets[-1] = replace(buckets[-1], after=after)
        else:
            buckets.append(_Bucket(now, since, before, after))


class _Ends(Struct, frozen=True, gc=False):
    """The attempts of one server that have ended between two views."""

    responses: Responses
    lost: int  # the errors without a response header
    truncated: int
    still_open: _Open


_NEW_SERVER = ServerView(Traffic.ACTIVE, responses=0)


def _has_inherited_counters(view: WorkerView) -> bool:
    """Return whether a new worker counts more responses than it can have sent, as with a ``stats-file``."""
    counts = [each.responses for each in view.backends.values()]
    counts += ((each.responses or 0) - each.attempts.informational for each in view.servers.values())
    return view.requests is not None and max(counts, default=0) > view.requests


def _counters(server: ServerView) -> tuple[int | None, int, AttemptCounters]:
    return server.responses, server.requests, server.attempts


def _ends(
    before: ServerView, after: ServerView, was_open: _Open, backend: BackendView, *, has_tunnels: bool
) -> _Ends:
    """Return how a server's attempts have ended. `backend` has the increases of its backend's counters.

    If the backend `has_tunnels`, a 1xx header counts as a good response until its attempt fails.
    """
    headers = _increase(before.responses or 0, after.responses or 0)
    errors = _increase(before.errors, after.errors)
    earlier, counters = astuple(before.attempts), astuple(after.attempts)
    is_unusual = errors or backend.unanswered or was_open.informed or was_open.declined
    if counters[1:] == earlier[1:] and not is_unusual:
        # The usual case, for speed: only `started` has changed, so each attempt has a 2xx or still waits.
        waiting = max(0, was_open.waiting + after.attempts.started - before.attempts.started - headers)
        return _Ends(Responses(headers), 0, 0, _Open(min(waiting, after.requests)))

    new = AttemptCounters(*map(_increase, earlier, counters))
    finals = headers - new.informational
    attempts = was_open.waiting + was_open.informed + new.started - new.retries - new.internal_errors
    without_final = max(0, attempts - finals)
    informed = min(was_open.informed + new.informational, without_final)
    ended_tunnels = min(informed, backend.tunnels)

    # An attempt that fails before its final header leaves a client abort, a fault or a closed connection.
    faults = max(0, new.faults - new.server_aborts)
    at_least = max(0, without_final - ended_tunnels - after.requests, (faults - new.retries + 1) // 2)
    failed = min(at_least, without_final)
    cancelled = min(failed, new.client_aborts)
    abandoned = max(0, cancelled - was_open.maybe_ended)  # a download can hide a WebSocket's end until now
    lost = min(failed - cancelled, faults + backend.unanswered)
    without_final -= cancelled + lost
    informed = min(informed, without_final)
    total = finals + lost + (informed if has_tunnels else 0) - was_open.credited

    # A server abort is a truncation only if nothing else explains it.
    explained = min(lost, backend.unanswered) + new.internal_errors + ended_tunnels
    aborts = max(0, new.server_aborts - explained)
    declined = was_open.declined + new.declined + errors
    truncated = max(0, aborts - declined)

    # The remaining attempts have ended without a trace, unless they can be in flight.
    in_flight = min(without_final, after.requests)
    own_tunnels = min(informed, ended_tunnels, without_final - in_flight)
    maybe_ended = max(0, was_open.maybe_ended - cancelled) + ended_tunnels - own_tunnels
    informed -= own_tunnels
    waiting, informed = max(0, in_flight - informed), min(informed, in_flight)
    maybe_ended = min(maybe_ended, informed)
    with_final = after.requests - waiting - (informed - maybe_ended)
    declined = min(max(0, declined - aborts), with_final)
    client_errors = _increase(before.client_errors, after.client_errors)
    failures, redirects = errors + lost + truncated, _increase(client_errors, new.declined)
    responses = Responses(max(0, total), failures, new.retries, abandoned, client_errors, redirects)
    credited = informed if has_tunnels else 0
    still_open = _Open(waiting, informed, declined, credited, maybe_ended)
    return _Ends(responses, lost, truncated, still_open)


def _increase(before: int, after: int) -> int:
    return after - before if after > before else 0


def _backend_increase(before: BackendView | None, after: BackendView) -> BackendView:
    if before is None or after.started < before.started:
        before = BackendView()  # the counters have started again
    return BackendView(*map(_increase, astuple(before), astuple(after)))


def _highest(before: BackendView | None, after: BackendView) -> BackendView:
    """Return `after`, but without a decrease that would make the next increase count twice."""
    if before is None or after.started < before.started:
        return after
    highest = BackendView(*map(max, astuple(before), astuple(after)))
    return replace(highest, unanswered=after.unanswered, tunnels=after.tunnels)


def _of_backend(increase: BackendView, servers: list[_Ends]) -> Responses:
    """Return what the clients of a backend have received."""
    # A rule in the configuration can close a connection too, before the request reaches a server.
    closed = min(increase.unanswered, sum(each.lost for each in servers))
    truncated = sum(each.truncated for each in servers)
    abandoned = sum(each.responses.abandoned for each in servers)
    # The load balancer counts an abandoned request as unanswered or as a response, depending on its version.
    unsent = max(0, abandoned - (increase.unanswered - closed))
    sent = max(increase.responses - unsent, increase.errors)
    return Responses(
        sent + closed,
        increase.errors + closed + truncated,
        abandoned=abandoned,
        client_errors=min(_sent_4xx(increase, servers), max(0, sent - increase.errors - increase.redirects)),
        redirects=increase.redirects,
        denied=increase.denied,
    )


def _sent_4xx(increase: BackendView, servers: list[_Ends]) -> int:
    """Return the 4xx that a backend's clients have received. A client that gives up can count as a 400."""
    known = increase.denied + sum(each.responses.client_errors for each in servers)
    return max(min(known, increase.client_errors), increase.client_errors - increase.client_aborts)
