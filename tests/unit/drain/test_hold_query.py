"""Any payload can be decoded safely, and every request and report fits into a Serf message."""

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.drain.hold_query import (
    MAX_BACKENDS,
    MAX_KNOWN_FAILURES,
    MAX_REASON,
    Counters,
    HoldRequest,
    Question,
    Report,
    Verdict,
    decode,
    encode,
    holdless_report,
)
from gossip.drain.holds import Target

ROOM = 1024 - 130 - 4 * 63
"""Bytes of a query that remain after its other fields, and the host names of a sender and 3 recipients."""
LONG = {"gone_balancers": ("l" * 63,) * 4, "warning": "w" * 300, "check_headers": (("Host", "h" * 700),)}
names = st.text("ab", min_size=1, max_size=63) | st.integers(0, 99).map(lambda number: f"{number:063}")
counts = st.integers(0, 2**48)


@given(st.binary(max_size=1024))
@example(b'{"verdict":"yes","reason":"\xff"}')
@example(b"cut " + b"9" * 1000)
def test_an_arbitrary_payload_is_rejected_without_an_exception(payload):
    assert decode(payload, HoldRequest) is None
    assert decode(payload, Report) is None
    assert holdless_report(payload).verdict in Verdict


def test_a_deeply_nested_payload_is_rejected():
    assert (
        decode(b'{"x":' + b"[" * 1019, HoldRequest) is None
    )  # not an example: Hypothesis raises the recursion limit


def test_ordinary_messages_arrive_unchanged():
    request = HoldRequest(Question.TURN, "abc123", (Target("web", "80"),), 7, 1.5, ("def456",))
    report = Report(Verdict.YES, "x" * MAX_REASON, ("api", "web"), counters={"web": Counters(9, 1, 90, 0)})
    assert decode(encode(request), HoldRequest) == request
    assert decode(encode(report), Report) == report


def test_a_request_that_cannot_be_shortened_keeps_its_targets():
    request = HoldRequest(Question.TURN, "abc123", (Target("w" * 700),), known_failures=None)
    assert decode(encode(request), HoldRequest) == request


@given(
    st.sampled_from(Verdict),
    st.text(max_size=MAX_REASON) | st.just("\x01" * MAX_REASON),
    st.dictionaries(names, st.builds(Counters, counts, counts, counts, counts), max_size=MAX_BACKENDS),
)
@example(Verdict.YES, "", {f"{number:063}": Counters() for number in range(MAX_BACKENDS)})
def test_every_report_fits_and_keeps_its_verdict(verdict, reason, counters):
    payload = encode(Report(verdict, reason, tuple(counters), 10**6, 1000, 1000, True, counters, **LONG))
    assert len(payload) <= ROOM
    report = decode(payload, Report)
    assert (report.verdict, report.requests, bool(report.counters)) == (verdict, 10**6, bool(counters))
    assert reason.startswith(report.reason)


@given(st.integers(1, 20), st.integers(0, MAX_KNOWN_FAILURES))
@example(20, MAX_KNOWN_FAILURES)
def test_every_request_fits_and_never_forgets_a_known_failure(services, failures):
    targets = tuple(Target(f"app-{number}") for number in range(services))
    known = tuple(f"{number:06x}" for number in range(failures))
    payload = encode(HoldRequest(Question.TURN, "abc123", targets, 2**32 - 1, 1.5, known))
    assert len(payload) <= ROOM
    request = decode(payload, HoldRequest)
    assert request.targets == targets
    assert request.known_failures in (known, None)


def test_long_report_drops_gone_load_balancers_before_its_texts():
    report = Report(Verdict.YES, "r" * 200, warning="w" * 200, gone_balancers=("l" * 63,) * 4)
    received = decode(encode(report), Report)
    assert (received.reason, received.warning) == (report.reason, report.warning)
    assert len(received.gone_balancers) == 2
