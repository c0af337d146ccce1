"""Formats the output of ``gossip-lb status``. Lines fit 80 columns, unless a single name is longer."""

from __future__ import annotations

import re
from itertools import groupby
from textwrap import TextWrapper
from time import localtime, strftime
from typing import Any

from gossip.escape import one_line, printable

WIDTH = 80
MAX_NAME = 24
"""A longer name is printed on its own line rather than cut, so that it can be copied."""
MAX_CHANGES = 10
TITLES = ("MEMBER", "GOSSIP", "HAPROXY", "SESSIONS", "SINCE")
MILLISECONDS = 1000


def format_status(response: dict[str, Any], now: float) -> str:
    """Return the load balancer's status as text. `now` is in seconds since 1970."""
    lines = [*_state(response, now)]
    for backend, servers in groupby(response["servers"], lambda server: server["backend"]):
        lines += ["", f"backend {printable(backend)}", *_table(list(servers), now)]
    if not response["servers"]:
        lines += ["", "no servers"]
    if changes := response["changes"][:MAX_CHANGES]:
        lines += ["", "last changes", *(line for change in changes for line in _change(change))]
    return "\n".join(lines)


def age(moment: int, now: float) -> str:
    """Return how long ago `moment` (ms since 1970) was, in its largest unit."""
    seconds = max(0, int(now - moment / MILLISECONDS))
    for unit, length in (("d", 86_400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length}{unit}"
    return f"{seconds}s"


def clock(moment: int) -> str:
    """Return the local time of `moment` (ms since 1970), to the second."""
    return strftime("%Y-%m-%d %H:%M:%S", localtime(moment / MILLISECONDS))


def paragraph(text: str, first: str = "", rest: str = "  ") -> list[str]:
    """Escape and wrap untrusted `text`. The first line starts with `first`, and the others with `rest`."""
    wrapper = TextWrapper(
        WIDTH,
        initial_indent=first,
        subsequent_indent=rest,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return wrapper.wrap(one_line(text)) or [first.rstrip()]


def without_repeats(reason: str) -> str:
    """Return the reason for a change with each event once. The stored reason has one event per service."""
    events = re.split(r"[,;] ", reason)
    unique = dict.fromkeys(events)
    return reason if len(unique) == len(events) else ", ".join(unique)


def _state(response: dict[str, Any], now: float) -> list[str]:
    phase = response["phase"] or "starting"
    lines = [f"{phase} for {age(response['since'], now)}"]
    if frozen := response["frozen"]:
        text = (
            f"FROZEN for {age(frozen['since'], now)}: {frozen['reason']}; run 'gossip-lb release' to resume"
        )
        lines = [*paragraph(text), *lines]
    for title, text in (
        ("waiting for", response["waits_for"]),
        ("what to do", response["remedy"]),
        ("problem", response["problem"]),
        ("requests at a frozen host may fail", response.get("obstacle", "")),
        ("advice", response.get("advice", "")),
    ):
        lines += paragraph(f"{title}: {text}") if text else []
    lines += backend_warnings(response)
    for name, reason in response.get("refused", {}).items():
        lines += paragraph(f"no server: {name}, because {reason}")
    for name, since in response.get("drifted", {}).items():
        lines += paragraph(
            f"DRIFT: {name} has had a different server list for {age(since, now)}; "
            f"run 'gossip-lb status' on {name}"
        )
    present = {server["member"] for server in response["servers"]}
    if absent := [name for name in response["drained"] if name not in present]:
        lines += paragraph(f"drained by an operator, and currently not in HAProxy: {', '.join(absent)}")
    return [*lines, *_digest_comparison(response["digests"])]


def backend_warnings(response: dict[str, Any]) -> list[str]:
    """Return a warning for each backend in which no active server gets requests."""
    if error := response.get("statistics_error"):
        return paragraph(f"UNKNOWN: cannot read the state of the servers from HAProxy: {error}")
    warnings = [
        *(
            f"NO SERVER: no request to backend {name} can be answered"
            for name in response.get("unserved", ())
        ),
        *(f"BACKUP ONLY: backend {name} uses its backup servers" for name in response.get("on_backup", ())),
    ]
    return [line for warning in warnings for line in paragraph(warning)]


def _digest_comparison(digests: dict[str, str]) -> list[str]:
    if len(set(digests.values())) == 1 and digests["plan"]:
        return [f"HAProxy runs the desired configuration ({digests['plan'][:12]})"]
    shown = ", ".join(f"{name} {digest[:12] or 'none'}" for name, digest in digests.items())
    return [f"CONFIGURATION DIFFERS: {shown}"]


def _table(servers: list[dict[str, Any]], now: float) -> list[str]:
    rows = [TITLES, *(_cells(server, now) for server in servers)]
    widths = [
        max(len(row[column]) for row in rows if len(row[0]) <= MAX_NAME) for column in range(len(TITLES))
    ]
    notes = ["NOTE", *("; ".join(server["notes"]) for server in servers)]
    return [line for row, note in zip(rows, notes, strict=True) for line in _row(row, widths, note)]


def _cells(server: dict[str, Any], now: float) -> tuple[str, ...]:
    sessions = "?" if server["sessions"] is None else str(server["sessions"])
    since = age(server["since"], now) if server["since"] else "?"
    name = server["member"] + (f":{server['instance']}" if server.get("instance") else "")
    return printable(name), server["gossip"], server["haproxy"] or "?", sessions, since


def _row(cells: tuple[str, ...], widths: list[int], note: str) -> list[str]:
    first: list[str] = []
    if len(cells[0]) > MAX_NAME:
        first, cells = [f"  {cells[0]}"], ("", *cells[1:])
    line = "  " + "  ".join(map(str.ljust, cells, widths))
    if not note:
        return [*first, line.rstrip()]
    if len(line) + 2 + len(note) <= WIDTH:
        return [*first, f"{line}  {printable(note)}"]
    return [*first, line.rstrip(), *paragraph(note, "      ", "      ")]


def _change(change: dict[str, Any]) -> list[str]:
    successor = f" by {change['successor']}" if change["successor"] else ""
    reporters = f", reported by {', '.join(change['said_by'])}" if change["said_by"] else ""
    text = f"{change['server']} {change['what']}: {change['reason']}{successor}{reporters}"
    return paragraph(f"{clock(change['at'])} {text}", "  ", "    ")
