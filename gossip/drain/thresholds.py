"""The thresholds that decide whether a server or a release fails, is slow, or differs from its peers.

Ejection, deploys and the status share one statistical test, `gossip.drain.comparison`. They need different
evidence, because they ask at different rates, and because their false alarms have different costs.
"""

from typing import NamedTuple


class Confidence(NamedTuple):
    """How much evidence a caller needs."""

    false_alarms: float  # the accepted probability that one comparison blames a server for bad luck
    min_failed: int  # fewer failures are never enough


# Every comparison

MIN_EXCESS = 0.02
"""The amount by which a failure rate must exceed that of a baseline, however many attempts there are."""
MIN_BASELINE = 10
"""Attempts below which a baseline is too small to be compared with."""
ASSUMED_ATTEMPTS, ASSUMED_FAILURES = 100, 25
"""The baseline if the real ones are too small. An application may well have one broken page in four."""
DEFAULT_CONFIDENCE = Confidence(1e-4, 5)
"""For a question that is repeated for minutes, as during a deploy or a server's probation."""

# A failing server or backend: `lb.policy.assessment`

WINDOW = 15.0
"""Seconds for which a response counts as recent. At 2 requests per second, that is 30 responses."""
MIN_ERRORS = 3
"""Fewer errors are strays, however few responses there are."""
MIN_ERROR_SHARE = 0.05
"""The share of errors from which clients notice a fault."""
MIN_ABANDONED, MIN_ABANDONED_SHARE = 10, 0.9
"""Clients cancel some requests, and many long polls. Only if they cancel nearly all is that a failure."""
RECOVERED_SHARE, HYSTERESIS_TIME = 0.01, 60.0
"""A failing backend recovers below this share of errors, or after so many seconds below `MIN_ERROR_SHARE`.

Otherwise, an error rate near the threshold would change the severity every few seconds.
"""
OVERLOAD_DELAY = 2.0
"""A backend is overloaded if requests wait this many seconds longer than usual on most servers."""

# The ejection of a failing server: `lb.policy.traffic.evidence`

EJECTION_CONFIDENCE = Confidence(1e-8, 5)
"""For the first ejection. Every server is judged five times a second, all day."""
MIN_TALLY_EXCESS = 0.05
"""A tally is dropped unless the server's failure rate exceeds that of its peers by this much."""
MIN_FAILING_TIME = 0.5
"""Seconds for which the failures must go on. A worker that crashes fails its requests all at once."""
SILENCE_TIME, PROBATION_SILENCE_TIME = 5.0, 1.0
"""Seconds without a good response after which the waiting requests may count as failed."""
WARM_UP_TIME = 20.0
"""Seconds of traffic that a new server may need before it serves well."""
MAX_PEER_FAILURES = 0.3
"""If the peers fail a higher share of their requests, a shared fault may be spreading or ending."""
MIN_PEER_RESPONSES = 20
"""A server serves nothing once the average peer has served this many requests since its last success."""

# A slow server: `lb.policy.traffic.backlogs`

PILE_UP_FACTOR = 4
"""A server must have this many times the waiting requests of its peers, as long polls wait on all."""
BACKLOG_TIME, PROBATION_BACKLOG_TIME = 2.5, 1.0
"""Seconds' worth of requests. A very slow server needs many times as long to work them off."""
MIN_LATER_GROWTH = 1.25
"""The factor by which a pile must grow although the server responds."""
EARLY_SIZE = 0.2
"""Up to this share of a backlog, responses may belong to requests from before the server became slow."""
MIN_BACKLOG = 8
"""Fewer requests can pile up by chance."""
MIN_LATENESS = 0.5
"""Seconds of unusual delay at a server's latest response, from which that response counts as late."""
BACKLOG_WARM_UP_TIME = 30.0
"""Seconds in rotation for which a new process may be slow because it warms up."""
MAX_WARM_UP_WAIT = 25.0
"""Seconds that a new server may need for its waiting requests. Many clients give up after 30 s."""
MIN_WARM_UP = 3.0
"""Seconds after which the responses of a new server show its speed."""

# A release: `gossip.deploy.soak` and `lb.queries.backend_hosts`

MIN_SOAK_RESPONSES = 20
"""Responses below which the absence of errors proves too little."""
MIN_UNANSWERED = 3
"""Requests in flight from which a server that has sent no response at all counts as hung."""
EXTENSION_CONFIDENCE = Confidence(1 / 3, 1)
"""The evidence against a release that extends its soak. A false alarm costs only time."""
FINAL_CONFIDENCE = Confidence(0.01, 5)
"""The evidence that rejects a release at the end of the extension. That question is asked only once."""
MOSTLY_FAILING_CONFIDENCE = Confidence(0.05, 2)
"""The same for a release that fails most requests, whose acceptance would cost more."""
STOP_CONFIDENCE = Confidence(1e-4, MIN_ERRORS)
"""The evidence that stops a release. A rollout does not wait for more errors."""
OLD_ERRORS_CONFIDENCE = Confidence(0.05, MIN_ERRORS)
"""The evidence that a host already fails more requests than its peers. The question is not repeated."""

# A difference or a change in the status: `lb.status.traffic_facts` and `lb.status.traffic_history`

DIFFERENCE_CONFIDENCE = Confidence(0.005, 3)
"""The evidence that the shares of a status class differ. A false alarm changes no severity."""
MIN_COMPARED_RESPONSES = 5
"""Fewer responses are not compared."""
MARKED_FACTOR = 2.0
"""The traffic or the response time must double or halve. Smaller changes are everyday variation."""
MARKED_SHARE = 0.05
"""The share of a status class must differ by this much, however many responses there are."""
MARKED_SECONDS = 0.1
"""The response time must differ by this much. Clients do not notice less."""
MARKED_RESPONSES = 20
"""The traffic must differ by this many responses in the shorter of two periods. Less may be one page."""
