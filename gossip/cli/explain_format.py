"""Formats a member's failure history for ``gossip explain``, as text or as JSON."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from gossip.ipc.case_bodies import EvidenceBody, Explanation, HistoryEntryBody, ProbeBody
from gossip.text.phrases import counted, duration_text

PRECISE_FOR = 120
"""Seconds during which an age has tenths, because the steps of a suspicion follow each other closely."""
LATEST = 253_402_300_799_000
"""The last second of the year 9999 in milliseconds: no later time can be formatted."""
DETAIL = "    "


def format_explanation(case: Explanation) -> Iterator[str]:
    """Yield the lines of the explanation, oldest event first."""
    yield _headline(case)
    if not case.entries:
        yield f"{case.observer} has not seen any suspicion of {case.node} since {case.observer} started."
        return
    if case.forgotten:
        yield f"{case.forgotten} older events were discarded."
    seen_probes: set[int] = set()  # start times of the probes that were already mentioned
    for entry in case.entries:
        yield f"{moment(entry.at)}  ({ago(case.now - entry.at)})  {_event(case, entry)}"
        evidence = entry.evidence
        if evidence is None:
            continue
        if evidence.probe is not None and evidence.probe.started not in seen_probes:
            seen_probes.add(evidence.probe.started)
            yield from (DETAIL + line for line in _probe(case, evidence.probe))
        yield from (DETAIL + line for line in _suspicion_timeouts(case, entry.kind, evidence))


def _headline(case: Explanation) -> str:
    if not case.is_known:
        status = "no longer in the member list"
    elif case.is_suspect:
        status = f"{case.status} but suspected"
    else:
        status = case.status
    verb = "has" if status in ("failed", "left") else "is"
    return f"{case.node} {verb} {status}, according to {case.observer}."


def _event(case: Explanation, entry: HistoryEntryBody) -> str:
    evidence = entry.evidence
    if evidence is not None and entry.kind in _FORMATTERS:
        return _FORMATTERS[entry.kind](case, evidence)
    texts = {
        "refuted": f"refuted by {case.node} itself, with incarnation {entry.incarnation}",
        "returned": f"returned at {entry.address}, with incarnation {entry.incarnation}",
        "leaving": "announced that it is leaving",
        "reaped": "removed from the member list",
    }
    return texts.get(entry.kind, entry.kind)


def _suspected(case: Explanation, evidence: EvidenceBody) -> str:
    sender = evidence.sender or "a peer"
    if evidence.channel == "own probe":
        return f"suspected by {_member_label(case, evidence.accuser)}, whose probe got no answer"
    if evidence.channel == "push/pull":
        by = f" by {evidence.accuser}" if evidence.accuser not in ("", case.observer) else ""
        return f"suspected{by}: the state of {sender} (push/pull) listed it as suspected or failed"
    relayed = "" if sender == evidence.accuser else f", reported through gossip from {sender}"
    return f"suspected by {_member_label(case, evidence.accuser)}{relayed}"


def _confirmed(case: Explanation, evidence: EvidenceBody) -> str:
    left = f": suspicion timeout is now {seconds(evidence.timeout)}" if evidence.timeout else ""
    return f"confirmed by {_member_label(case, evidence.reporter)}{left}"


def _failed(case: Explanation, evidence: EvidenceBody) -> str:
    declared = f"declared failed by {_member_label(case, evidence.reporter)}"
    if not evidence.timeout and not evidence.accuser:
        return f"{declared}; {case.observer} had not seen a suspicion"
    details = [f"suspected by {evidence.accuser}"] if evidence.accuser else []
    if evidence.witnesses:
        details.append(f"confirmed by {_join_names(evidence.witnesses)}")
    return f"{declared} without a refutation" + (f" ({'; '.join(details)})" if details else "")


_FORMATTERS: Mapping[str, Callable[[Explanation, EvidenceBody], str]] = {
    "suspected": _suspected,
    "confirmed": _confirmed,
    "failed": _failed,
}


def _probe(case: Explanation, probe: ProbeBody) -> Iterator[str]:
    waited = seconds(probe.duration)
    yield f"direct ping from {case.observer}, sent {moment(probe.started)}: no answer in {waited}"
    if probe.relays:
        silent = [relay for relay in probe.relays if relay not in probe.nacked]
        results = [f"{_join_names(probe.nacked)} got no answer either"] if probe.nacked else []
        if silent:
            results.append(f"{_join_names(silent)} did not respond")
        yield f"indirect pings through {_join_names(probe.relays)}: {'; '.join(results)}"
    else:
        yield "indirect pings: no other member was available"
    if probe.is_stream_tried:
        yield f"ping over TCP: {probe.stream or 'no answer'}"


def _suspicion_timeouts(case: Explanation, kind: str, evidence: EvidenceBody) -> Iterator[str]:
    """Yield the suspicion timeout and the observer's local health. Some recordings do not have them."""
    if kind != "suspected" or not evidence.timeout:
        return
    text = f"suspicion timeout: {seconds(evidence.timeout)}"
    if evidence.confirmations:
        text += f", {seconds(evidence.minimum)} after {counted(evidence.confirmations, 'confirmation')}"
    health = "healthy" if not evidence.health else "degraded, so it used longer probe timeouts"
    yield f"{text}; local health of {case.observer}: {evidence.health} ({health})"


def _member_label(case: Explanation, name: str) -> str:
    return f"{name} (this agent)" if name == case.observer else name or "an unknown member"


def _join_names(names: Sequence[str]) -> str:
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)


def seconds(milliseconds: int) -> str:
    """Return a duration in seconds: ``4 s``, ``0.35 s``."""
    return f"{milliseconds / 1000:g} s"


def ago(milliseconds: int) -> str:
    """Return how long ago something happened, in a suitable unit."""
    past = max(0, milliseconds) / 1000
    return f"{past:.1f} s ago" if past < PRECISE_FOR else f"{duration_text(past)} ago"


def moment(milliseconds: int) -> str:
    """Format milliseconds since 1970 as UTC, such as ``2026-11-24T21:30:05.120Z``."""
    whole, rest = divmod(min(milliseconds, LATEST), 1000)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(whole))}.{rest:03d}Z"


def as_json(case: Explanation) -> dict[str, object]:
    """Return the explanation as JSON data, with times in ISO 8601 and durations in seconds."""
    return {
        "node": case.node,
        "observer": case.observer,
        "at": moment(case.now),
        "known": case.is_known,
        "status": case.status or None,
        "suspected": case.is_suspect,
        "forgotten": case.forgotten,
        "events": [_entry_json(case, entry) for entry in case.entries],
    }


def _entry_json(case: Explanation, entry: HistoryEntryBody) -> dict[str, object]:
    return {
        "event": entry.kind,
        "at": moment(entry.at),
        "seconds_ago": (case.now - entry.at) / 1000,
        "incarnation": entry.incarnation,
        "addr": entry.address,
        "evidence": _evidence_json(entry.evidence) if entry.evidence else None,
    }


def _evidence_json(evidence: EvidenceBody) -> dict[str, object]:
    return {
        "said_by": evidence.reporter or None,
        "suspected_first_by": evidence.accuser or None,
        "confirmed_by": list(evidence.witnesses),
        "heard_by": evidence.channel,
        "heard_from": evidence.sender or None,
        "timeout": evidence.timeout / 1000,
        "shortest_timeout": evidence.minimum / 1000,
        "confirmations_that_count": evidence.confirmations,
        "local_health": evidence.health,
        "probe": _probe_json(evidence.probe) if evidence.probe else None,
    }


def _probe_json(probe: ProbeBody) -> dict[str, object]:
    return {
        "at": moment(probe.started),
        "deadline_after": probe.duration / 1000,
        "local_health": probe.health,
        "asked": list(probe.relays),
        "got_no_answer_either": list(probe.nacked),
        "tcp": (probe.stream or "no answer") if probe.is_stream_tried else "not tried",
    }
