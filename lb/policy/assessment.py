"""Assesses each server once for a poll: its check, its recent responses, and how it compares. No I/O.

The status, the metrics, the log of outages and the deploys' queries all read these assessments.

Ejection does not. It compares a server with its peers since the server's first failure, whereas an
assessment covers a fixed window (see `lb.policy.traffic.evidence`).
"""

from collections import defaultdict
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.comparison import Attempts, is_clearly_worse
from gossip.drain.thresholds import MIN_ABANDONED, MIN_ABANDONED_SHARE, MIN_ERROR_SHARE, MIN_ERRORS, WINDOW
from lb.policy.error_rate import ErrorRates
from lb.policy.response_time import estimate
from lb.policy.view import NO_RESPONSES, Responses, ServerName, ServerView, WorkerView


class Assessment(Struct, frozen=True, gc=False):
    """One server at one poll."""

    view: ServerView
    recent: Responses = NO_RESPONSES  # each has the estimated time, so a sum weighs servers by their traffic
    seconds: float = WINDOW  # the time that `recent` covers
    is_time_upper_bound: bool = False  # the real response time may be lower
    waiting: int = 0  # see `ErrorRates.waiting`
    is_failing: bool = False  # it is clearly worse than the other servers, or mostly fails


Assessments = Mapping[ServerName, Assessment]


class BackendAssessment(Struct, frozen=True):
    """The servers of one backend, and the sum of their recent responses."""

    servers: Assessments = {}
    recent: Responses = NO_RESPONSES


_NO_SERVERS = BackendAssessment()


class AssessedPoll:
    """The assessments of the servers in `view` at the time `now`. `window` is at most `WINDOW` seconds."""

    def __init__(self, rates: ErrorRates, view: WorkerView, now: float, window: float = WINDOW) -> None:
        self.view = view
        self.now = now
        grouped: dict[str, dict[ServerName, Assessment]] = defaultdict(dict)
        for name, server in view.servers.items():
            grouped[name.backend][name] = _assess(name, server, rates, now, window)
        self._backends = {name: _compare(servers) for name, servers in grouped.items()}

    def backend(self, name: str) -> BackendAssessment:
        """Return the servers that the poll has in the backend `name`."""
        return self._backends.get(name, _NO_SERVERS)

    def server(self, name: ServerName) -> Assessment | None:
        """Return the assessment of a server, or None if the poll lacks that server."""
        return self.backend(name.backend).servers.get(name)


def is_failing(responses: Responses, share: float = MIN_ERROR_SHARE) -> bool:
    """Return whether clients notice a fault: at least `share` of errors, or hardly any response."""
    has_errors = responses.errors >= max(MIN_ERRORS, share * responses.total)
    requests = responses.total + responses.abandoned
    is_abandoned = responses.abandoned >= max(MIN_ABANDONED, MIN_ABANDONED_SHARE * requests)
    return has_errors or is_abandoned


def _assess(name: ServerName, view: ServerView, rates: ErrorRates, now: float, window: float) -> Assessment:
    recent, seconds = rates.recent_with_span(name, now, window)
    time = estimate(recent, view)
    if time is not None:
        count = max(recent.total, 1)
        recent = replace(recent, timed=count, seconds=count * time.seconds)
    elif recent.timed or recent.seconds:
        recent = replace(recent, timed=0.0, seconds=0.0)
    is_upper_bound = time is not None and time.is_upper_bound
    return Assessment(view, recent, seconds, is_upper_bound, rates.waiting(name))


def _compare(servers: Assessments) -> BackendAssessment:
    """Add up the servers of one backend, and mark those that are failing."""
    of_all = sum((each.recent for each in servers.values()), NO_RESPONSES)
    if of_all.attempts.failed:
        servers = {
            name: replace(each, is_failing=_stands_out(each, of_all)) for name, each in servers.items()
        }
    return BackendAssessment(servers, of_all)


def _stands_out(server: Assessment, of_all: Responses) -> bool:
    own = server.recent.attempts
    peers = of_all.attempts - own
    if peers.total > 0 and is_clearly_worse(own + Attempts(server.waiting), peers):
        return True
    # If all attempts of a request fail, only the last server gets the error. The others get retries.
    shares_errors = server.recent.retried >= MIN_ERRORS and is_failing(of_all)
    return own.mostly_fail and (is_failing(server.recent) or shares_errors)
