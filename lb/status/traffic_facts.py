"""Works out what clients have recently received from each server and backend. No I/O.

These facts have no severity and name no cause. A server that sends all the 404s is plain to see in them.

A backend's counters include the responses that HAProxy has sent by itself. Those responses are what remains
after the servers' responses are subtracted. HAProxy counts them only by class, except for denials.
"""

from collections.abc import Iterator, Mapping
from operator import attrgetter

from msgspec.structs import replace

from gossip.drain.comparison import Attempts, is_clearly_worse
from gossip.drain.thresholds import (
    DIFFERENCE_CONFIDENCE,
    MARKED_FACTOR,
    MARKED_SECONDS,
    MARKED_SHARE,
    MIN_COMPARED_RESPONSES,
    WINDOW,
)
from lb.haproxy.render.routes import NO_ROUTE
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates, ServersOf
from lb.policy.view import NO_BACKEND, NO_RESPONSES, Responses, ServerName
from lb.status.model import DifferenceRow, Measure, OwnResponse, TrafficRow
from lb.status.traffic_text import difference_text, traffic_text

COMPARED = (Measure.ERRORS, Measure.CLIENT_ERRORS, Measure.REDIRECTS, Measure.RESPONSE_TIME)
"""The measures that follow from `Responses` alone."""
_COUNT_OF = {
    Measure.ERRORS: attrgetter("errors"),
    Measure.CLIENT_ERRORS: attrgetter("client_errors"),
    Measure.REDIRECTS: attrgetter("redirects"),
}


def server_traffic(name: ServerName, poll: AssessedPoll) -> TrafficRow | None:
    """Return the facts about a server, and how it differs from its peers. A TCP server has none."""
    server = poll.server(name)
    if server is None or not server.view.is_http:
        return None
    if server.recent is NO_RESPONSES:
        return _IDLE_ROW
    row = _row(server.recent, server.seconds, {}, is_time_upper_bound=server.is_time_upper_bound)
    if not _may_differ(server.recent):  # the usual case, for speed
        return row
    return replace(row, differences=tuple(_differences(server.recent, poll.backend(name.backend).recent)))


def backend_traffic(name: str, poll: AssessedPoll, rates: ErrorRates) -> TrafficRow:
    """Return what the clients of an HTTP backend have received, including HAProxy's own responses."""
    received, seconds = rates.recent_with_span(name, poll.now)
    sent, backend = rates.recent(ServersOf(name), poll.now), poll.backend(name)
    # The backend's count may omit a server's 4xx whose client has left before the end of its upload.
    client_errors = min(max(received.client_errors, sent.client_errors), received.total)
    responses = replace(
        received, client_errors=client_errors, timed=backend.recent.timed, seconds=backend.recent.seconds
    )
    is_upper_bound = any(each.is_time_upper_bound for each in backend.servers.values())
    return _row(responses, seconds, _own_responses(received - sent), is_time_upper_bound=is_upper_bound)


def traffic_without_backend(rates: ErrorRates, now: float) -> TrafficRow:
    """Return the responses that HAProxy has sent before a request reached any backend."""
    of_frontends, frontend_seconds = rates.recent_with_span(NO_BACKEND, now)
    unrouted, unrouted_seconds = rates.recent_with_span(NO_ROUTE, now)
    own = {OwnResponse.UNROUTED: unrouted.total, **_own_responses(of_frontends)}
    return _row(of_frontends + unrouted, max(frontend_seconds, unrouted_seconds), own)


def value_of(measure: Measure, responses: Responses) -> float:
    """Return the response time in seconds, or the share of a status class from 0 to 1."""
    if measure in _COUNT_OF:
        return _as_attempts(measure, responses).failure_rate
    return responses.seconds / responses.timed


def shown_response_time(responses: Responses) -> float | None:
    """Return the response time in seconds as the status shows it, or None if no response was timed."""
    return round(responses.seconds / responses.timed, 4) if responses.timed else None


def is_markedly_higher(measure: Measure, these: Responses, those: Responses) -> bool:
    """Return whether `measure` is higher for `these` than for `those`, by more than chance would explain."""
    if these.total < MIN_COMPARED_RESPONSES or those.total < MIN_COMPARED_RESPONSES:
        return False
    if measure not in _COUNT_OF:
        return _is_markedly_slower(these, those)
    if _COUNT_OF[measure](these) < DIFFERENCE_CONFIDENCE.min_failed:  # the usual case, for speed
        return False
    own, other = _as_attempts(measure, these), _as_attempts(measure, those)
    is_marked = own.failure_rate >= other.failure_rate + MARKED_SHARE
    return is_marked and is_clearly_worse(own, other, confidence=DIFFERENCE_CONFIDENCE)


def _is_markedly_slower(these: Responses, those: Responses) -> bool:
    if these.timed < 1 or those.timed < 1:
        return False
    higher, lower = these.seconds / these.timed, those.seconds / those.timed
    return higher >= MARKED_FACTOR * lower and higher >= lower + MARKED_SECONDS


def _as_attempts(measure: Measure, responses: Responses) -> Attempts:
    """Return all `responses`, with those of the status class `measure` as the failed ones."""
    return Attempts(responses.total, min(_COUNT_OF[measure](responses), responses.total))


def _may_differ(own: Responses) -> bool:
    """Return whether any measure of `own` is high enough to be markedly higher than that of any peers."""
    is_slow = own.seconds >= MARKED_SECONDS * own.timed > 0
    return is_slow or max(own.errors, own.client_errors, own.redirects) >= DIFFERENCE_CONFIDENCE.min_failed


def _differences(own: Responses, of_backend: Responses) -> Iterator[DifferenceRow]:
    peers = of_backend - own
    for measure in COMPARED:
        if is_markedly_higher(measure, own, peers):
            values = round(value_of(measure, own), 4), round(value_of(measure, peers), 4)
            yield DifferenceRow(measure, *values, difference_text(measure, *values))


def _own_responses(own: Responses) -> dict[OwnResponse, int]:
    """Return the kinds of `own`, which are responses that no server has sent."""
    others = own - own.denials
    return {
        OwnResponse.DENIED: own.denied,
        OwnResponse.OTHER_4XX: others.client_errors,
        OwnResponse.REDIRECTED: others.redirects,
        OwnResponse.NO_SERVER: others.errors,
    }


def _row(
    responses: Responses, seconds: float, own: Mapping[OwnResponse, int], *, is_time_upper_bound: bool = False
) -> TrafficRow:
    row = TrafficRow(
        responses=responses.total,
        per_second=round(responses.total / seconds, 2),
        by_class=responses.by_class,
        response_time=shown_response_time(responses),
        is_time_upper_bound=is_time_upper_bound,
        from_haproxy={kind.value: count for kind, count in own.items() if count > 0},
    )
    return replace(row, text=traffic_text(row))


_IDLE_ROW = _row(NO_RESPONSES, WINDOW, {})  # shared, because many servers of a large site are idle
