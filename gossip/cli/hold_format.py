"""Formats holds and their ages for ``gossip top``, ``gossip doctor`` and ``gossip-lb status``."""

from gossip.ipc.overview_bodies import HoldOverview


def hold_texts(hold: HoldOverview, now: int) -> tuple[str, str]:
    """Return what a hold does and how to end it. `now` is in ms since 1970. The texts are not escaped."""
    what = f"{hold.member}: {hold.text} (started {age_text(now - hold.since)} ago)"
    if hold.is_gone:
        return what, f"its agent has failed; if the host is gone for good, run: {hold.end_command}"
    return what, f"to end it, run on {hold.member}: {hold.end_command}"


def age_text(milliseconds: int) -> str:
    """Return a duration in one unit."""
    seconds = max(0, milliseconds) // 1000
    for unit, size, enough in (("s", 1, 60), ("min", 60, 3600), ("h", 3600, 172_800)):
        if seconds < enough:
            return f"{seconds // size} {unit}"
    return f"{seconds // 86_400} d"
