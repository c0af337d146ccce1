"""The request rate of the containers' soak tests, and the report of their failures."""

import logging

from lb.demo.load import Tally

RATE = 200.0
log = logging.getLogger(__name__)


def report(what: str, tally: Tally, **figures: object) -> None:
    shown = " ".join(
        f"{key}={value:.2f}" if isinstance(value, float) else f"{key}={value}"
        for key, value in figures.items()
    )
    log.info(
        "%s: sent=%d failed=%d %s slowest=%.2f %s",
        what,
        tally.sent,
        tally.failed,
        dict(tally.failures),
        tally.slowest,
        shown,
    )
