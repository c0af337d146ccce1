"""Decides whether our site is worse off in a cell than the site behind plain HAProxy."""

from fractions import Fraction

from benchmarks.matrix.cells import Fault
from benchmarks.matrix.results import Contender, Losses, Result

SHORT_FAULT = 8
"""In a fault of up to this many seconds, a kind of client that loses nothing behind plain HAProxy must lose
nothing behind us. In the total, the few WebSockets and downloads would hardly show."""
SILENT_FAULTS = Fault.CUT, Fault.LOSS, Fault.PAUSE
"""If such a fault is short, we must not move more sticky clients than plain HAProxy."""
MARGIN = 2
"""Of all requests, we may lose this many percentage points more than plain HAProxy."""
REPEATS = 5
"""A doubtful cell gets this many further runs, and is judged on the sum of all its runs."""


def is_missed(result: Result) -> bool:
    """Return whether we lose too much. A cell without both contenders is not judged."""
    ours, plain = result.losses(Contender.OURS), result.losses(Contender.PLAIN)
    if ours is None or plain is None:
        return False
    harmed_only_by_us = result.reasons(Contender.OURS).keys() - result.reasons(Contender.PLAIN).keys()
    if result.cell.seconds <= SHORT_FAULT and harmed_only_by_us:
        return True
    is_short_silence = result.cell.seconds <= SHORT_FAULT and result.cell.fault in SILENT_FAULTS
    if is_short_silence and result.moved(Contender.OURS) > result.moved(Contender.PLAIN):
        return True
    return _excess(ours, plain) > MARGIN


def is_doubtful(result: Result) -> bool:
    """Return whether the cell is missed, or has used more than half of the margin."""
    ours, plain = result.losses(Contender.OURS), result.losses(Contender.PLAIN)
    if ours is None or plain is None:
        return False
    return is_missed(result) or _excess(ours, plain) > MARGIN / 2


def _excess(ours: Losses, plain: Losses) -> Fraction:
    """Return the percentage points that we lose in addition. A float could misjudge the exact margin."""
    return 100 * (Fraction(ours.lost, ours.sent) - Fraction(plain.lost, plain.sent))
