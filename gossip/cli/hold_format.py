"""Formats holds and their ages for ``gossip top``, ``gossip doctor`` and ``gossip-lb status``."""

from gossip.ipc.overview_bodies import HoldOverview
from gossip.text.phrases import duration_text


def hold_texts(hold: HoldOverview, now: int) -> tuple[str, str]:
    """Return what a hold does and how to end it. `now` is in ms since 1970. The texts are not escaped."""
    age = duration_text((now - hold.since) / 1000)
    what = f"{hold.member}: {hold.text} (started {age} ago)"
    if hold.is_gone:
        return what, f"its agent has failed; if the host is gone for good, run: {hold.end_command}"
    return what, hold.remedy or f"to end it, run on {hold.member}: {hold.end_command}"
