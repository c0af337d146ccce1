"""The cluster as lines of a terminal; pure. Every text from the network is escaped and cut to its column."""

from collections import Counter
from collections.abc import Callable
from time import localtime, strftime
from typing import NamedTuple
from unicodedata import east_asian_width

from gossip.escape import printable
from gossip.ipc.overview_bodies import ActiveSuspicion, Agreement, MemberOverview, Overview, TimelineEvent

STYLES = {"suspected": "33", "leaving": "33", "failed": "1;31", "left": "2", "alive": "32", "title": "1"}
"""Colours by state, which is always written as well."""
ORDER = ("suspected", "failed", "leaving", "alive", "left", "none")
NAME_SHARE = 4
"""One part in this many of the width is for names at most, and never less than `MIN_NAME` columns."""
MIN_NAME = 12
STATE, SINCE, TRIP = 9, 6, 8
EVENT_SHARE = 4
"""One part in this many of the lines is for events."""
VERBS = {
    "joined": "joined",
    "returned": "came back",
    "suspected": "suspected",
    "confirmed": "suspicion confirmed",
    "refuted": "answered after all",
    "failed": "failed",
    "leaving": "is leaving",
    "left": "left",
    "reaped": "forgotten",
}


class Wish(NamedTuple):
    """What a person wants to see."""

    sort: str = "state"
    filter: str = ""
    first: int = 0  # of the members, on the screen
    is_typing: bool = False


def state_of(member: MemberOverview) -> str:
    """Return the state as people say it."""
    return "suspected" if member.suspicion else member.status


SORTS: dict[str, Callable[[MemberOverview], tuple[object, ...]]] = {
    "state": lambda member: (ORDER.index(state_of(member)), natural(member.name)),
    "name": lambda member: (natural(member.name),),
    "since": lambda member: (-member.since, natural(member.name)),
    "round trip": lambda member: (-(member.round_trip or 0), natural(member.name)),
}


def natural(name: str) -> tuple[tuple[int, str], ...]:
    """Return a key that sorts web-2 before web-10."""
    parts: list[tuple[int, str]] = []
    digits = text = ""
    for char in f"{name}\0":
        if char.isascii() and char.isdigit():
            if text:
                parts.append((0, text))
                text = ""
            digits += char
        else:
            if digits:
                parts.append((len(digits.lstrip("0")) + 1, digits.lstrip("0")))
                digits = ""
            text += char
    return (*parts, (0, text))


def chosen(cluster: Overview, wish: Wish) -> list[MemberOverview]:
    """Return the members that match, in order."""
    wanted = wish.filter.lower()
    return sorted((m for m in cluster.members if wanted in _all_text(m)), key=SORTS[wish.sort])


def picture(cluster: Overview, wish: Wish, size: tuple[int, int], *, coloured: bool) -> list[str]:
    """Return at most as many lines as the screen of `size` has, none of them wider."""
    width, height = size
    paint = _painted if coloured else _plain
    rows = chosen(cluster, wish)
    events = cluster.events[: height // EVENT_SHARE]
    longest = max((len(printable(member.name)) for member in cluster.members), default=0)
    name = max(MIN_NAME, min(longest, width // NAME_SHARE))
    above = [_summary(cluster, width, paint), *_agreement(cluster.agreement, width), ""]
    below = ["", *(_event(each, name, width, paint) for each in events)] if events else []
    room = max(1, height - len(above) - len(below) - 2)
    shown = rows[wish.first : wish.first + room]
    table = [
        _titles(name, width, paint),
        *(_row(member, cluster.now, name, width, paint) for member in shown),
    ]
    table += [""] * (room + 1 - len(table))
    lines = [*above, *table, *below]
    return [*lines[: height - 1], _footer(wish, len(shown), len(rows), width)]


def plain(cluster: Overview, width: int) -> list[str]:
    """Return the whole cluster for a pipe or a file."""
    rows = chosen(cluster, Wish())
    height = (len(rows) + 8) * EVENT_SHARE
    return [line for line in picture(cluster, Wish(), (width, height), coloured=False)[:-1] if line]


def _summary(cluster: Overview, width: int, paint: Callable[[str, str], str]) -> str:
    counts = Counter(map(state_of, cluster.members))
    total = len(cluster.members) - counts["left"]
    parts = [f"{counts[state]} {state}" for state in ORDER[:3] if counts[state]]
    text = f"{total} member{'' if total == 1 else 's'}, {', '.join(parts) or 'all alive'}"
    seen_by = f"seen by {printable(cluster.observer)}" if cluster.observer else ""
    return paint("title", text) + fit(seen_by, max(0, width - len(text)), right=True)


def _agreement(agreement: Agreement, width: int) -> list[str]:
    if not agreement.peers:
        return []
    if agreement.differing:
        first = agreement.differing[0]
        observer, member, status = first.observer, first.member, first.status
        seen = "does not know" if status == "none" else "sees"
        how = "" if status == "none" else f" {status}"
        more = len({each.observer for each in agreement.differing}) - 1
        others = f"; {more} more differ" if more else ""
        text = f"no: {printable(observer)} {seen} {printable(member)}{how}{others}"
    elif not agreement.is_known:
        text = "asking"
    elif agreement.silent:
        text = f"unknown: no answer from {', '.join(map(printable, agreement.silent[:3]))}"
    else:
        text = f"yes, {agreement.peers} asked"
    return [fit(f"All views agree: {text}", width).rstrip()]


def _titles(name: int, width: int, paint: Callable[[str, str], str]) -> str:
    text = f"{'NAME':{name}}  {'STATE':{STATE}}  {'SINCE':>{SINCE}}  {'TRIP':>{TRIP}}  DETAILS"
    return paint("title", text[:width])


def _row(member: MemberOverview, now: int, name: int, width: int, paint: Callable[[str, str], str]) -> str:
    state = state_of(member)
    since = member.suspicion.since if member.suspicion else member.since
    age = age_text(now - since) if since else ""
    trip = "" if member.round_trip is None else f"{member.round_trip / 1000:.1f} ms"
    tags = " ".join(f"{key}={value}" for key, value in sorted(member.tags.items()))
    details = _doubt(member.suspicion, now) if member.suspicion else printable(tags)
    rest = width - name - STATE - SINCE - TRIP - 8
    cells = f"  {age:>{SINCE}}  {trip:>{TRIP}}  {fit(details, max(0, rest)).rstrip()}"
    return f"{fit(printable(member.name), name)}  {paint(state, f'{state:{STATE}}')}{cells}".rstrip()


def _doubt(suspicion: ActiveSuspicion, now: int) -> str:
    missing = suspicion.needed - len(suspicion.witnesses)
    accuser = printable(suspicion.accuser) or "?"
    left = max(0, suspicion.deadline - now) // 1000
    return f"{left} s left, by {accuser}" + (f", {missing} to confirm" if missing > 0 else "")


def _event(event: TimelineEvent, name: int, width: int, paint: Callable[[str, str], str]) -> str:
    entry, evidence = event.entry, event.entry.evidence
    state = {"confirmed": "suspected", "refuted": "alive", "returned": "alive"}.get(entry.kind, entry.kind)
    by = printable(evidence.reporter) if evidence else ""
    words = f"by {by}" if by and entry.kind in ("suspected", "confirmed", "failed") else ""
    member, verb = fit(printable(event.member), name), VERBS.get(entry.kind, entry.kind)
    when = strftime("%H:%M:%S", localtime(entry.at / 1000))
    rest = fit(words, max(0, width - len(when) - name - len(verb) - 4)).rstrip()
    return f"{when}  {member}  {paint(state, verb)} {rest}".rstrip()


def _footer(wish: Wish, shown: int, matching: int, width: int) -> str:
    if wish.is_typing:
        return fit(f"filter: {printable(wish.filter)}_", width)
    place = f"{wish.first + 1}-{wish.first + shown} of {matching}" if shown else "no member matches"
    filtered = f" matching {printable(wish.filter)!r}" if wish.filter else ""
    return fit(f"{place}{filtered}, by {wish.sort}    s: sort  /: filter  arrows: scroll  q: quit", width)


def age_text(milliseconds: int) -> str:
    """Return a duration in one unit."""
    seconds = max(0, milliseconds) // 1000
    for unit, size, enough in (("s", 1, 60), ("min", 60, 3600), ("h", 3600, 172_800)):
        if seconds < enough:
            return f"{seconds // size} {unit}"
    return f"{seconds // 86_400} d"


def fit(text: str, width: int, *, right: bool = False) -> str:
    """Return `text` in exactly `width` columns; characters of East Asia take two."""
    taken, kept = 0, ""
    for place, char in enumerate(text):
        wide = 1 + (east_asian_width(char) in "WF")
        if taken + wide > width - (place < len(text) - 1 and taken + wide == width):
            kept, taken = (f"{kept}…", taken + 1) if taken < width else (kept, taken)
            break
        kept, taken = kept + char, taken + wide
    gap = " " * (width - taken)
    return gap + kept if right else kept + gap


def _all_text(member: MemberOverview) -> str:
    tags = " ".join(f"{key}={value}" for key, value in member.tags.items())
    return f"{member.name} {state_of(member)} {member.address} {tags}".lower()


def _painted(style: str, text: str) -> str:
    code = STYLES.get(style)
    return f"\x1b[{code}m{text}\x1b[0m" if code else text


def _plain(_style: str, text: str) -> str:
    return text
