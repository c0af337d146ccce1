"""Works out what clients have recently received from each server and backend. No I/O.

These facts have no severity and name no cause. A server that sends all the 404s is plain to see in them.

A backend's counters include the responses that HAProxy has sent by itself. Those responses are what remains
after the servers' responses are subtracted. HAProxy counts them only by class, except for denials.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from gossip.drain.comparison import Attempts, Confidence, is_clearly_worse
from lb.haproxy.render.routes import NO_ROUTE
from lb.policy.error_rate import WINDOW, ErrorRates
from lb.policy.response_time import ResponseTime, estimate
from lb.policy.view import NO_BACKEND, NO_RESPONSES, Responses, ServerName, Servers
from lb.status.model import DifferenceRow, Measure, OwnResponse, TrafficRow
from lb.status.traffic_text import difference_text, traffic_text

MIN_RESPONSES = 5
"""Fewer responses are not compared."""
MARKED_FACTOR = 2.0
MARKED_SHARE = 0.05
"""The share of a status class must differ by this much, however many responses there are."""
MARKED_SECONDS = 0.1
"""The response time must differ by this much. Clients do not notice less."""
CONFIDENCE = Confidence(false_alarms=0.005, min_failed=3)
COMPARED = (Measure.ERRORS, Measure.CLIENT_ERRORS, Measure.REDIRECTS, Measure.RESPONSE_TIME)
"""The measures that follow from `Responses` alone."""


class Facts(NamedTuple):
    """The responses of a server or a backend in the last `seconds`.

    `responses` has the estimated response time. `is_time_upper_bound` says that the real time may be lower.
    """

    responses: Responses = NO_RESPONSES
    seconds: float = WINDOW
    is_time_upper_bound: bool = False


class TrafficFacts:
    """The facts at `now` about `servers` and their backends. `window` is at most `WINDOW` seconds."""

    def __init__(self, rates: ErrorRates, servers: Servers, now: float, window: float = WINDOW) -> None:
        self._rates = rates
        self._now = now
        self._servers: dict[ServerName, Facts] = {}
        self._from_servers: dict[str, Responses] = defaultdict(Responses)  # the sums, by backend
        self._with_upper_bound: set[str] = set()
        for name, server in servers.items():
            if not server.is_http:
                continue
            recent = rates.recent(name, now, window)
            time = estimate(recent, server)
            facts = Facts(_with_time(recent, time), rates.span(name, now), bool(time and time.is_upper_bound))
            self._servers[name] = facts
            self._from_servers[name.backend] += facts.responses
            if facts.is_time_upper_bound:
                self._with_upper_bound.add(name.backend)

    def from_servers(self, backend: str) -> Responses:
        """Return the sum of the responses of the servers of `backend`."""
        return self._from_servers.get(backend, NO_RESPONSES)

    def of_server(self, name: ServerName) -> TrafficRow | None:
        """Return the facts about a server, and how it differs from its peers. A TCP server has none."""
        facts = self._servers.get(name)
        if facts is None:
            return None
        peers = self.from_servers(name.backend) - facts.responses
        return replace(_row(facts, {}), differences=tuple(_differences(facts.responses, peers)))

    def of_backend(self, name: str) -> TrafficRow:
        """Return what the clients of an HTTP backend have received, including HAProxy's own responses."""
        received, sent = self._rates.recent(name, self._now), self.from_servers(name)
        # The backend's count may omit a server's 4xx whose client has left before the end of its upload.
        client_errors = min(max(received.client_errors, sent.client_errors), received.total)
        responses = replace(received, client_errors=client_errors, timed=sent.timed, seconds=sent.seconds)
        facts = Facts(responses, self._rates.span(name, self._now), name in self._with_upper_bound)
        return _row(facts, _own_responses(received - sent))

    def without_backend(self) -> TrafficRow:
        """Return the responses that HAProxy has sent before a request reached any backend."""
        of_frontends, unrouted = (self._rates.recent(each, self._now) for each in (NO_BACKEND, NO_ROUTE))
        seconds = max(self._rates.span(each, self._now) for each in (NO_BACKEND, NO_ROUTE))
        own = {OwnResponse.UNROUTED: unrouted.total, **_own_responses(of_frontends)}
        return _row(Facts(of_frontends + unrouted, seconds), own)


def value_of(measure: Measure, responses: Responses) -> float:
    """Return the response time in seconds, or the share of a status class from 0 to 1."""
    if measure is Measure.RESPONSE_TIME:
        return responses.seconds / responses.timed
    return _as_attempts(measure, responses).failure_rate


def shown_response_time(responses: Responses) -> float | None:
    """Return the response time in seconds as the status shows it, or None if no response was timed."""
    return round(value_of(Measure.RESPONSE_TIME, responses), 4) if responses.timed else None


def is_markedly_higher(measure: Measure, these: Responses, those: Responses) -> bool:
    """Return whether `measure` is higher for `these` than for `those`, by more than chance would explain."""
    if min(these.total, those.total) < MIN_RESPONSES:
        return False
    if measure is Measure.RESPONSE_TIME:
        if min(these.timed, those.timed) < 1:
            return False
        higher, lower = value_of(measure, these), value_of(measure, those)
        return higher >= max(MARKED_FACTOR * lower, lower + MARKED_SECONDS)
    if value_of(measure, these) < value_of(measure, those) + MARKED_SHARE:
        return False
    return is_clearly_worse(_as_attempts(measure, these), _as_attempts(measure, those), confidence=CONFIDENCE)


def _as_attempts(measure: Measure, responses: Responses) -> Attempts:
    """Return all `responses`, with those of the status class `measure` as the failed ones."""
    counts = {
        Measure.ERRORS: responses.errors,
        Measure.CLIENT_ERRORS: responses.client_errors,
        Measure.REDIRECTS: responses.redirects,
    }
    return Attempts(responses.total, min(counts[measure], responses.total))


def _with_time(recent: Responses, time: ResponseTime | None) -> Responses:
    """Return `recent` with `time` for each response, so that a sum weighs each server by its traffic."""
    if time is None:
        return replace(recent, timed=0.0, seconds=0.0)
    count = max(recent.total, 1)
    return replace(recent, timed=count, seconds=count * time.seconds)


def _differences(own: Responses, peers: Responses) -> Iterator[DifferenceRow]:
    for measure in COMPARED:
        if is_markedly_higher(measure, own, peers):
            values = round(value_of(measure, own), 4), round(value_of(measure, peers), 4)
            yield DifferenceRow(measure, *values, difference_text(measure, *values))


def _own_responses(own: Responses) -> dict[OwnResponse, int]:
    """Return the kinds of `own`, which are responses that no server has sent."""
    return {
        OwnResponse.DENIED: own.denied,
        OwnResponse.OTHER_4XX: own.client_errors - own.denied,
        OwnResponse.REDIRECTED: own.redirects,
        OwnResponse.NO_SERVER: own.errors,
    }


def _row(facts: Facts, own: Mapping[OwnResponse, int]) -> TrafficRow:
    responses = facts.responses
    row = TrafficRow(
        responses=responses.total,
        per_second=round(responses.total / facts.seconds, 2),
        by_class=responses.by_class,
        response_time=shown_response_time(responses),
        is_time_upper_bound=facts.is_time_upper_bound,
        from_haproxy={kind.value: count for kind, count in own.items() if count > 0},
    )
    return replace(row, text=traffic_text(row))
