"""The one error rate: how many of the responses that clients received were 5xx. No I/O.

The load balancer's counters start again at each reload, and whenever a server is added anew. `ErrorRates`
adds up their increases, so its counts never go back. The status, the metrics, the log and the soak of a
deploy all read these counts, and `is_failing` is the only rule for "clearly failing".
"""

from collections import deque
from collections.abc import Iterator

from msgspec import Struct

from lb.policy.view import Responses, ServerName, WorkerView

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
    """The responses of each server and backend. A subject is forgotten when the load balancer drops it."""

    def __init__(self) -> None:
        self._view: WorkerView | None = None
        self._counters: dict[Subject, Responses] = {}  # as the load balancer last showed them; never zero
        self._totals: dict[Subject, Responses] = {}
        self._buckets: dict[Subject, deque[_Bucket]] = {}  # oldest first

    def observe(self, view: WorkerView) -> None:
        """Count the responses since the previous view. Those in the first view are of unknown age."""
        previous, self._view = self._view, view
        if previous is not None and view.servers is previous.servers and view.backends is previous.backends:
            return
        before, self._counters = self._counters, dict(_counters(view))
        if previous is None:
            return
        if view.identity != previous.identity:
            before = {}
        for subject, counter in self._counters.items():
            if counter != (last := before.get(subject, Responses())):
                was_reset = counter.total < last.total or counter.errors < last.errors
                self._add(subject, counter if was_reset else counter - last, view.taken_at)
        for subject in [each for each in self._totals if each not in self._counters]:
            if subject not in view.servers and subject not in view.backends:
                del self._totals[subject], self._buckets[subject]

    def total(self, subject: Subject) -> Responses:
        """Return all responses so far. For those since some moment, subtract the total of that moment."""
        return self._totals.get(subject, Responses())

    def recent(self, subject: Subject, now: float) -> Responses:
        """Return the responses of the last `WINDOW` seconds."""
        buckets = self._buckets.get(subject, ())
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


def _counters(view: WorkerView) -> Iterator[tuple[Subject, Responses]]:
    """Yield the counters that are not zero."""
    for name, server in view.servers.items():
        if server.responses:
            yield name, Responses(server.responses, server.errors)
    for backend, responses in view.backends.items():
        if responses.total:
            yield backend, responses
