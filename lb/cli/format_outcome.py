"""Formats the output of the commands that change something: HAProxy's resulting state, and what to do next.

A load balancer that has not been restarted since an upgrade responds without the newer keys.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from gossip.phrases import listed
from lb.cli.format_status import backend_warnings, clock, paragraph, without_repeats

UNFREEZE_HINT = "run 'gossip-lb unfreeze' to resume updates"
MAX_NAMES = 5
"""The number of servers that a paragraph names. Further servers are only counted."""
NOT_REPORTED = "the running gossip-lb is too old to report the result; check with 'gossip-lb status'"


def format_freeze(response: dict[str, Any]) -> str:
    """Return how to end the freeze, and which servers get no requests."""
    return "\n".join([*paragraph(f"frozen: {UNFREEZE_HINT}"), *_traffic_warnings(response)])


def format_unfreeze(response: dict[str, Any]) -> str:
    """Return whether a freeze has ended, and whether HAProxy runs the desired configuration now."""
    text = "unfrozen" if response["was_frozen"] else "not frozen, so there is nothing to unfreeze"
    if problem := response.get("problem"):
        text += f", but HAProxy does not run the desired configuration: {problem}; see 'gossip-lb status'"
    return "\n".join([*paragraph(text), *_traffic_warnings(response)])


def format_rollback(response: dict[str, Any]) -> str:
    """Return which configuration HAProxy runs again, and which of its servers get no requests."""
    about = f"{clock(response['at'])}, {without_repeats(response['reason'])}"
    lines = paragraph(f"rolled back to change {response['id']} ({about})")
    return "\n".join([*lines, format_freeze(response)])


def format_drain(response: dict[str, Any]) -> str:
    """Return the result of a drain or undrain; balancers with the same result share a paragraph."""
    member, is_drain = response["member"], response["drained"]
    unreported = [{"name": name, "unknown": NOT_REPORTED} for name in response["at"]]
    balancers: dict[tuple[str, str], list[str]] = defaultdict(list)
    for outcome in response.get("balancers", unreported):
        for result in _results(member, outcome, is_drain=is_drain):
            balancers[result].append(outcome["name"])
    texts = [
        f"{fact} at {', '.join(names)}" + (f": {reason}" if reason else "")
        for (fact, reason), names in balancers.items()
    ]
    rejected = response.get("rejected", [])
    for title, names in (
        (
            "no response, will get the command when back",
            [name for name in response["silent"] if name not in rejected],
        ),
        ("rejected the command, see 'drain refused' in their logs", rejected),
        ("failed, but HAProxy may still run there; will get the command when back", response.get("failed")),
    ):
        texts += [f"{title}: {', '.join(names)}"] if names else []
    return "\n".join(line for text in texts for line in paragraph(text))


def _results(member: str, outcome: dict[str, Any], *, is_drain: bool) -> list[tuple[str, str]]:
    """Return each fact about `member` at one balancer, with its reason."""
    if outcome["unknown"]:
        return [(f"the result for {member} is unknown", outcome["unknown"])]
    groups = outcome["groups"]
    if not groups:
        return [(f"{member} has no server", outcome["no_server"])]
    verbs = (
        ("gets no new requests", "still gets requests")
        if is_drain
        else ("gets no requests", "gets requests again")
    )
    subjects = [member] if len(groups) == 1 else [f"{member} ({_names(group)})" for group in groups]
    return [
        (f"{subject} {verbs[group['gets_requests']]}", _reason(group))
        for subject, group in zip(subjects, groups, strict=True)
    ]


def _traffic_warnings(response: dict[str, Any]) -> list[str]:
    texts = [f"no requests for {_names(group)}: {_reason(group)}" for group in response.get("idle", ())]
    warnings = backend_warnings(
        response.get("statistics_error", ""), response.get("unserved", ()), response.get("on_backup", ())
    )
    return [*(line for text in texts for line in paragraph(text)), *warnings]


def _reason(group: dict[str, Any]) -> str:
    """Return the reason of a group; the command in it can be pasted if the group has one server."""
    reason: str = group["reason"]
    is_single = group["count"] == len(group["servers"]) == 1
    return reason.replace("BACKEND/SERVER", group["servers"][0]) if is_single else reason


def _names(group: dict[str, Any]) -> str:
    names = group["servers"][:MAX_NAMES]
    more = group["count"] - len(names)
    if not names:
        return f"{more} of its servers"
    return listed(names, MAX_NAMES, total=len(names) + more)
