"""Renders the cluster as terminal lines, without I/O. Text from the network is escaped and cut to fit."""

import re
from collections import Counter
from collections.abc import Callable
from itertools import accumulate
from time import localtime, strftime
from typing import NamedTuple
from unicodedata import east_asian_width

from gossip.cli.hold_format import hold_texts
from gossip.cli.tui.traffic import NO_TRAFFIC, TrafficReport
from gossip.drain.holds import REASON
from gossip.drain.protocol import TAG, in_name
from gossip.ipc.departures import earlier_departures, is_recent
from gossip.ipc.overview_bodies import (
    ActiveSuspicion,
    Agreement,
    HoldEvent,
    MemberOverview,
    Overview,
    TimelineEvent,
)
from gossip.serf.tags import HOLD, SERVICE
from gossip.text.escape import printable
from gossip.text.phrases import duration_text

STYLES = {
    **{"suspected": "33", "leaving": "33", "failed": "1;31", "left": "2", "alive": "32", "title": "1"},
    **{"critical": "1;31", "unknown": "33", "warning": "1;33", "ok": "1;32"},
}
"""ANSI colours by state. The state is also written as text, so colour is never the only signal."""
ORDER = ("suspected", "failed", "leaving", "alive", "left", "none")
NAME_SHARE = 4
"""Names take at most 1/`NAME_SHARE` of the width, but at least `MIN_NAME` columns."""
MIN_NAME = 12
STATE, SINCE, TRIP = 9, 6, 8
EVENT_SHARE = 4
"""Events take at most 1/`EVENT_SHARE` of the lines."""
BACKEND_SHARE, HOLD_SHARE = 4, 4
"""Backends take at most 1/`BACKEND_SHARE` of the lines, and holds at most 1/`HOLD_SHARE`."""
SERVICES_SHARE = 4
"""Services take at most 1/`SERVICES_SHARE` of the width."""
VERBS = {
    "joined": "joined",
    "returned": "came back",
    "suspected": "suspected",
    "confirmed": "suspicion confirmed",
    "refuted": "refuted suspicion",
    "failed": "failed",
    "leaving": "is leaving",
    "left": "left",
    "reaped": "removed from list",
}
Paint = Callable[[str, str], str]
"""Takes a key of `STYLES` and a text, and returns the text in that style."""


class ViewOptions(NamedTuple):
    """The user's sort order, filter and scroll position."""

    sort: str = "state"
    filter: str = ""
    first: int = 0  # index of the first member on the screen
    is_typing: bool = False


class _Columns(NamedTuple):
    """The widths of the columns that vary, and of the screen. `services` is 0 if no member has a service."""

    name: int
    services: int
    total: int


def state_of(member: MemberOverview) -> str:
    """Return the member's status, or "suspected" while there is a suspicion."""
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
    for digits, text in re.findall("([0-9]+)|([^0-9]+)", f"{name}\0"):
        number = digits.lstrip("0")
        parts.append((len(number) + 1, number) if digits else (0, text))
    return tuple(parts)


def matching_members(cluster: Overview, view: ViewOptions) -> list[MemberOverview]:
    """Return the members that match the filter, sorted."""
    wanted = view.filter.lower()
    rows = sorted((m for m in cluster.members if wanted in _all_text(m)), key=SORTS[view.sort])
    if view.sort == "state":
        earlier = earlier_departures(cluster)
        rows.sort(key=lambda member: member.name in earlier)
    return rows


def render_screen(
    cluster: Overview,
    view: ViewOptions,
    size: tuple[int, int],
    *,
    coloured: bool,
    traffic: TrafficReport = NO_TRAFFIC,
) -> list[str]:
    """Return the lines of one screen. They fit into `size`, which is (columns, lines)."""
    width, height = size
    paint = _painted if coloured else _plain
    rows = matching_members(cluster, view)
    longest = max((len(printable(member.name)) for member in cluster.members), default=0)
    name = max(MIN_NAME, min(longest, width // NAME_SHARE))
    longest = max((len(_services(member)) for member in cluster.members), default=0)
    columns = _Columns(name, longest and max(len("SERVICES"), min(longest, width // SERVICES_SHARE)), width)
    above = [
        *_backends(traffic, height // BACKEND_SHARE, width, paint),
        _summary(cluster, width, paint),
        *_agreement(cluster.agreement, width),
        *_holds(cluster, height // HOLD_SHARE, width, paint),
        "",
    ]
    events = _timeline(cluster, columns, paint)[: height // EVENT_SHARE]
    below = ["", *events] if events else []
    room = max(1, height - len(above) - len(below) - 2)
    shown = rows[view.first : view.first + room]
    table = [_titles(columns, paint), *(_row(member, cluster, columns, paint) for member in shown)]
    table += [""] * (room + 1 - len(table))
    lines = [*above, *table, *below]
    return [*lines[: height - 1], _footer(view, len(shown), len(rows), width)]


def render_plain(cluster: Overview, width: int, traffic: TrafficReport = NO_TRAFFIC) -> list[str]:
    """Return all backends, holds and members, and the latest events, without colours, for a pipe or file."""
    height = (len(cluster.members) + 8 + 2 * len(cluster.holds) + 2 * len(traffic.lines)) * EVENT_SHARE
    lines = render_screen(cluster, ViewOptions(), (width, height), coloured=False, traffic=traffic)
    return [line for line in lines[:-1] if line]


def _backends(traffic: TrafficReport, room: int, width: int, paint: Paint) -> list[str]:
    """Return a line for each backend that fits into `room`. The first line names the load balancer."""
    shown, room = traffic.lines, max(2, room)
    if len(shown) > room:
        *kept, first_omitted = shown[:room]
        # A count could be wrong, because the report's last line may already summarize several backends.
        shown = (*kept, first_omitted._replace(text="and more; run 'gossip status'"))
    lines: list[str] = []
    for severity, summary in shown:
        text = fit(printable(f"{severity.upper():8}  {summary}"), width).rstrip()
        source = f"at {printable(traffic.source)}" if traffic.source and not lines else ""
        lines.append((paint(severity, text) + fit(source, max(0, width - len(text)), right=True)).rstrip())
    return lines


def _holds(cluster: Overview, room: int, width: int, paint: Paint) -> list[str]:
    """Return two lines for each hold that fits into `room`, and a count of the other holds."""
    shown = cluster.holds[: max(1, room // 2)]
    lines = [""] if shown else []
    for hold in shown:
        what, how = map(printable, hold_texts(hold, cluster.now))
        style = "failed" if hold.phase == "failed" else "leaving"
        lines += paint(style, fit(what, width).rstrip()), fit(f"  {how}", width).rstrip()
    if more := len(cluster.holds) - len(shown):
        lines.append(fit(f"and {more} more; 'gossip status' lists all", width).rstrip())
    return lines


def _timeline(cluster: Overview, columns: _Columns, paint: Paint) -> list[str]:
    """Return the events of members and of holds, newest first."""
    lines = [
        *((each.entry.at, _event(each, columns.name, columns.total, paint)) for each in cluster.events),
        *((each.at, _hold_event(each, columns, paint)) for each in cluster.hold_events),
    ]
    return [line for _, line in sorted(lines, key=lambda each: -each[0])]


def _hold_event(event: HoldEvent, columns: _Columns, paint: Paint) -> str:
    start = (
        f"{strftime('%H:%M:%S', localtime(event.at / 1000))}  {fit(printable(event.member), columns.name)}  "
    )
    return start + paint(event.phase, fit(printable(event.text), max(0, columns.total - len(start))).rstrip())


def _services(member: MemberOverview) -> str:
    """Return the services that `member` advertises. Drained services come first, so that they are not cut."""
    tags = sorted(filter(_is_service, member.tags), key=lambda tag: (in_name(tag) == tag, tag))
    names = (
        in_name(tag).removeprefix(SERVICE) + ("" if in_name(tag) == tag else " (drained)") for tag in tags
    )
    return printable(", ".join(names)) or ("load balancer" if TAG in member.tags else "")


def _is_service(tag: str) -> bool:
    """Return whether `tag` advertises a service, or is a role tag that a drain has renamed."""
    return tag.startswith(SERVICE) or in_name(tag) != tag


def _summary(cluster: Overview, width: int, paint: Paint) -> str:
    counts = Counter(map(state_of, cluster.members))
    earlier = sum(member.status == "failed" and not is_recent(member, cluster) for member in cluster.members)
    counts["failed"] -= earlier
    total = counts.total() - counts["left"]
    parts = [f"{counts[state]} {state}" for state in ORDER[:3] if counts[state]]
    text = f"{total} member{'' if total == 1 else 's'}, {', '.join(parts) or 'all alive'}"
    if earlier:
        text += f"; {earlier} failed earlier"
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


def _titles(columns: _Columns, paint: Paint) -> str:
    services = f"{'SERVICES':{columns.services}}  " if columns.services else ""
    text = (
        f"{'NAME':{columns.name}}  {'STATE':{STATE}}  {'SINCE':>{SINCE}}  {'TRIP':>{TRIP}}  {services}DETAILS"
    )
    return paint("title", text[: columns.total])


def _row(member: MemberOverview, cluster: Overview, columns: _Columns, paint: Paint) -> str:
    state, now = state_of(member), cluster.now
    since = member.suspicion.since if member.suspicion else member.since
    age = duration_text((now - since) / 1000) if since else ""
    trip = "" if member.round_trip is None else f"{member.round_trip / 1000:.1f} ms"
    if member.suspicion:  # it also takes the column of the services, so that it fits 80 columns
        details = _suspicion_details(member.suspicion, now)
    else:
        tags = (
            f"{key}={value}"
            for key, value in sorted(member.tags.items())
            if not _has_own_display(key, cluster)
        )
        services = f"{fit(_services(member), columns.services)}  " if columns.services else ""
        details = services + printable(" ".join(tags))
    rest = columns.total - columns.name - STATE - SINCE - TRIP - 8
    cells = f"  {age:>{SINCE}}  {trip:>{TRIP}}  {fit(details, max(0, rest)).rstrip()}"
    return f"{fit(printable(member.name), columns.name)}  {paint(state, f'{state:{STATE}}')}{cells}".rstrip()


def _has_own_display(tag: str, cluster: Overview) -> bool:
    """Return whether the screen shows `tag` in words, so that the details need not repeat it."""
    return tag == TAG or (tag.startswith((HOLD, REASON)) and bool(cluster.holds))


def _suspicion_details(suspicion: ActiveSuspicion, now: int) -> str:
    missing = suspicion.needed - len(suspicion.witnesses)
    accuser = printable(suspicion.accuser) or "?"
    left = max(0, suspicion.deadline - now) // 1000
    return f"{left} s left, by {accuser}" + (f", {missing} to confirm" if missing > 0 else "")


def _event(event: TimelineEvent, name: int, width: int, paint: Paint) -> str:
    entry, evidence = event.entry, event.entry.evidence
    state = {"confirmed": "suspected", "refuted": "alive", "returned": "alive"}.get(entry.kind, entry.kind)
    by = printable(evidence.reporter) if evidence else ""
    reporter = f"by {by}" if by and entry.kind in ("suspected", "confirmed", "failed") else ""
    member, verb = fit(printable(event.member), name), VERBS.get(entry.kind, entry.kind)
    when = strftime("%H:%M:%S", localtime(entry.at / 1000))
    rest = fit(reporter, max(0, width - len(when) - name - len(verb) - 4)).rstrip()
    return f"{when}  {member}  {paint(state, verb)} {rest}".rstrip()


def _footer(view: ViewOptions, shown: int, matching: int, width: int) -> str:
    if view.is_typing:
        return fit(f"filter: {printable(view.filter)}_", width)
    position = f"{view.first + 1}-{view.first + shown} of {matching}" if shown else "no member matches"
    filtered = f" matching {printable(view.filter)!r}" if view.filter else ""
    return fit(f"{position}{filtered}, by {view.sort}    s: sort  /: filter  arrows: scroll  q: quit", width)


def fit(text: str, width: int, *, right: bool = False) -> str:
    """Pad or cut `text` to exactly `width` columns. Wide East Asian characters take two columns."""
    if width < 1:
        return ""
    kept = text
    if _width_of(text) > width:
        ends = accumulate(map(_width_of, text))
        kept = text[: sum(end < width for end in ends)] + "…"  # the ellipsis takes the last column
    gap = " " * (width - _width_of(kept))
    return gap + kept if right else kept + gap


def _width_of(text: str) -> int:
    return sum(2 if east_asian_width(char) in "WF" else 1 for char in text)


def _all_text(member: MemberOverview) -> str:
    tags = " ".join(f"{key}={value}" for key, value in member.tags.items())
    return f"{member.name} {state_of(member)} {member.address} {tags}".lower()


def _painted(style: str, text: str) -> str:
    code = STYLES.get(style)
    return f"\x1b[{code}m{text}\x1b[0m" if code else text


def _plain(_style: str, text: str) -> str:
    return text
