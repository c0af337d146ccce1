"""Changes of the file as text: those to come, those of the past, and their differences."""

from __future__ import annotations

from typing import Any

from gossip.escape import printable
from lb.cli.format_status import clock, paragraph


def tell_plan(told: dict[str, Any]) -> str:
    """Return the next change: why, when and what."""
    lines = paragraph(f"not in effect yet: {told['decided']}") if told["decided"] else []
    lines += paragraph(f"problem: {told['problem']}") if told["problem"] else []
    when = "after 'gossip-lb release'" if told.get("frozen") else f"in about {told['seconds']:g} s"
    for change in told["changes"]:
        successor = f" by {change['successor']}" if change["successor"] else ""
        lines += paragraph(f"{when}: {change['member']} {change['reason']}{successor}")
    if not told["diff"] and told["decided"]:
        return "\n".join([*lines, "haproxy.cfg has this change, but HAProxy does not run it yet"])
    if not told["diff"]:
        return "\n".join([*lines, "no change is due: 'gossip-lb status' names what is waited for"])
    return "\n".join([*lines, _plain(told["diff"])])


def tell_history(told: dict[str, Any]) -> str:
    """Return a paragraph for each change."""
    changes = told["changes"]
    width = max((len(str(change["id"])) for change in changes), default=0)
    lines = [
        line
        for change in changes
        for line in paragraph(change["reason"], f"{change['id']:>{width}}  {clock(change['at'])}  ", " " * 8)
    ]
    return "\n".join(lines) or "no changes yet"


def tell_diff(told: dict[str, Any]) -> str:
    """Return the difference, "" if there is none."""
    return _plain(told["diff"])


def _plain(text: str) -> str:
    """Return lines of a file that may have anything in them; tabs stay."""
    return "\n".join("\t".join(map(printable, line.split("\t"))) for line in text.split("\n"))
