"""Decides whether our site is worse off in a cell than its baseline, which is usually plain HAProxy."""

from fractions import Fraction

from benchmarks.matrix.cells import LIGHT_LOAD, Cell, Fault, Scope
from benchmarks.matrix.results import Contender, Losses, Result

SHORT_FAULT = 8
"""In a fault of up to this many seconds, a kind of client that loses nothing behind plain HAProxy must lose
nothing behind us. In the total, the few WebSockets and downloads would hardly show."""
SILENT_FAULTS = Fault.CUT, Fault.LOSS, Fault.PAUSE
"""If such a fault is short, we must not move more sticky clients than plain HAProxy."""
MARGIN = 2
"""Of all requests, we may lose this many percentage points more than the baseline."""
SHORT_RESTART = 2
"""Plain HAProxy's retries outlast a crash of all hosts for this many seconds. We need `wait_for_server`."""
SLOW_HOST_LOSS = 1
"""Under light load, one slow host must fail less than this percentage of the requests."""
MAX_CLOSING_TIME = 30
"""Seconds within which the WebSockets and TCP sessions of one vanished host must be closed."""
REPEATS = 5
"""A doubtful cell gets this many further runs, and is judged on the sum of all its runs."""


def baseline(cell: Cell) -> Contender:
    """Return the contender against which our site is judged in `cell`."""
    is_short_restart = (cell.fault, cell.scope) == (Fault.KILL, Scope.ALL) and cell.seconds <= SHORT_RESTART
    return Contender.RELEASE if is_short_restart and not cell.waits else Contender.PLAIN


def is_missed(result: Result) -> bool:
    """Return whether we lose too much. Without its baseline, a cell has only the fixed limits."""
    if _misses_fixed_limit(result):
        return True
    ours, theirs = result.losses(Contender.OURS), result.losses(baseline(result.cell))
    if ours is None or theirs is None:
        return False
    harmed_only_by_us = result.reasons(Contender.OURS).keys() - result.reasons(baseline(result.cell)).keys()
    if result.cell.seconds <= SHORT_FAULT and harmed_only_by_us:
        return True
    is_short_silence = result.cell.seconds <= SHORT_FAULT and result.cell.fault in SILENT_FAULTS
    if is_short_silence and result.moved(Contender.OURS) > result.moved(baseline(result.cell)):
        return True
    return _excess(ours, theirs) > MARGIN


def is_doubtful(result: Result) -> bool:
    """Return whether the cell is missed, or has used more than half of the margin."""
    ours, theirs = result.losses(Contender.OURS), result.losses(baseline(result.cell))
    if ours is None or theirs is None:
        return False
    return is_missed(result) or _excess(ours, theirs) > MARGIN / 2


def _misses_fixed_limit(result: Result) -> bool:
    """Judge the faults in which plain HAProxy does too badly to set the limit."""
    cell, ours = result.cell, result.losses(Contender.OURS)
    if ours is None or cell.scope is Scope.ALL:
        return False
    if cell.fault is Fault.SLOW and cell.load <= LIGHT_LOAD:
        return ours.percent >= SLOW_HOST_LOSS
    return cell.fault is Fault.VANISH and result.closing_time(Contender.OURS) > MAX_CLOSING_TIME


def _excess(ours: Losses, theirs: Losses) -> Fraction:
    """Return the percentage points that we lose in addition. A float could misjudge the exact margin."""
    return 100 * (Fraction(ours.lost, ours.sent) - Fraction(theirs.lost, theirs.sent))
