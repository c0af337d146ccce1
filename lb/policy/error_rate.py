"""The one error rate: how many of the responses that clients received were 5xx. No I/O.

The load balancer's counters start again at each reload, and whenever a server is added anew. `ErrorRates`
adds up their increases, so its counts never go back. The status, the metrics, the log and the soak of a
deploy all read these counts, and `is_failing` is the only rule for "clearly failing".

A backend's counts are exact. They include the 502, 503 and 504 that the load balancer generated, and the
requests whose connection it closed without a response. A request that succeeded on a retry is a success. The
errors that no server sent are assigned to the servers that left requests unanswered in the same interval. A
503 for a request that found no server therefore counts only for the backend.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping

from msgspec import Struct

from lb.policy.view import BackendView, Responses, ServerName, ServerView, Traffic, WorkerView

WINDOW = 15.0
"""Seconds for which a response counts as recent. At 2 requests per second, that is 30 responses."""
BUCKET_TIME = 1.0
"""Increases within this many seconds are stored as one, which bounds the memory for each server."""
MIN_ERRORS = 3
"""Fewer errors are strays, however few responses there are."""
MIN_ERROR_SHARE = 0.05

Subject = ServerName | str
"""A server, or a backend by its name."""


def is_failing(responses: Responses) -> bool:
    """Return whether a clear share of `responses` are errors."""
    return responses.errors >= MIN_ERRORS and responses.errors >= MIN_ERROR_SHARE * responses.total


class _Bucket(Struct, frozen=True, gc=False):
    at: float
    responses: Responses


class ErrorRates:
    """The responses of each server and backend. A subject is forgotten when the load balancer drops it.

    Other threads may read the counts while one thread is in `observe`.
    """

    def __init__(self) -> None:
        self._view: WorkerView | None = None
        self._totals: dict[Subject, Responses] = {}
        self._buckets: dict[Subject, deque[_Bucket]] = {}  # oldest first

    def observe(self, view: WorkerView) -> None:
        """Count the responses since the previous view. Those in the first view are of unknown age."""
        previous, self._view = self._view, view
        if previous is None or (view.servers is previous.servers and view.backends is previous.backends):
            return
        if view.identity != previous.identity:
            previous = WorkerView()
        for subject, increase in _received(previous, view):
            if increase.total:
                self._add(subject, increase, view.taken_at)
        for subject in self._totals.keys() - view.servers.keys() - view.backends.keys():
            del self._totals[subject], self._buckets[subject]
        # A deploy passes through maintenance. The next release must not be blamed for earlier errors.
        for name, server in view.servers.items():
            if server.traffic is Traffic.MAINTENANCE and name in self._buckets:
                self._buckets[name].clear()

    def total(self, subject: Subject) -> Responses:
        """Return all responses so far. For those since some moment, subtract the total of that moment."""
        return self._totals.get(subject, Responses())

    def recent(self, subject: Subject, now: float) -> Responses:
        """Return the responses of the last `WINDOW` seconds."""
        buckets = tuple(self._buckets.get(subject, ()))  # copying is atomic, and iterating is not
        return sum((each.responses for each in buckets if each.at > now - WINDOW), Responses())

    def _add(self, subject: Subject, increase: Responses, now: float) -> None:
        self._totals[subject] = self.total(subject) + increase
        buckets = self._buckets.get(subject)
        if buckets is None:
            buckets = self._buckets[subject] = deque(maxlen=int(WINDOW / BUCKET_TIME) + 1)
        if buckets and now < buckets[-1].at + BUCKET_TIME:
            buckets[-1] = _Bucket(buckets[-1].at, buckets[-1].responses + increase)
        else:
            buckets.append(_Bucket(now, increase))


class _Increase(Struct, frozen=True, gc=False):
    """By how much the counters of a server or backend have grown."""

    responses: Responses = Responses()
    unanswered: int = 0


def _received(before: WorkerView, after: WorkerView) -> Iterator[tuple[Subject, Responses]]:
    """Yield what the clients of each server and backend received between the two views."""
    active: dict[str, dict[ServerName, _Increase]] = defaultdict(dict)
    for name, server in after.servers.items():
        if increase := _increase(before.servers.get(name), server):
            active[name.backend][name] = increase
    for backend in active.keys() | after.backends.keys():
        increase = _increase(before.backends.get(backend), after.backends.get(backend, BackendView()))
        yield from _assign_errors(backend, increase or _Increase(), active[backend])


def _increase(before: ServerView | BackendView | None, after: ServerView | BackendView) -> _Increase | None:
    """Return None if no request has ended."""
    if before is None or (after.responses or 0) < (before.responses or 0):
        before = BackendView()  # the counters have started again
    responses = (after.responses or 0) - (before.responses or 0)
    unanswered = max(0, after.unanswered - before.unanswered)
    if not (responses or unanswered):
        return None
    return _Increase(Responses(responses, max(0, after.errors - before.errors)), unanswered)


def _assign_errors(
    name: str, backend: _Increase, servers: Mapping[ServerName, _Increase]
) -> Iterator[tuple[Subject, Responses]]:
    """Yield the responses of one backend and of its `servers`, including the errors that no server sent."""
    # A rule in the configuration can close a connection too, before the request reaches a server.
    closed = min(backend.unanswered, sum(each.unanswered for each in servers.values()))
    received = backend.responses + Responses(closed, closed)
    yield name, received
    unassigned = max(0, received.errors - sum(each.responses.errors for each in servers.values()))
    for server, each in sorted(servers.items(), key=lambda item: -item[1].unanswered):
        failed = min(unassigned, each.unanswered)
        unassigned -= failed
        yield server, each.responses + Responses(failed, failed)
