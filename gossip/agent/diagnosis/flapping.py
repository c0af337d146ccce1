"""Finds the members that keep failing and returning, in the member history. Pure."""

from collections.abc import Iterable, Mapping

from gossip.agent.diagnosis.member_history import MemberHistoryEntry
from gossip.agent.diagnosis.network_faults import WARNING, explain_command
from gossip.agent.node.symptoms import WINDOW
from gossip.ipc.doctor_bodies import DoctorFinding
from gossip.text.phrases import duration_text, listed

MIN_OUTAGES = 3
"""How many outages within `WINDOW` make a member flapping. One or two may be restarts."""
MAX_LISTED_MEMBERS = 3


def count_outages(entries: Iterable[MemberHistoryEntry], now: float) -> int:
    """Return how often the member has stopped responding and has recovered, within `WINDOW`.

    The report of a single other member does not count: a member that was cut off reports all its peers.
    """
    outages, is_unresponsive = 0, False
    for entry in entries:
        if entry.kind in ("leaving", "left"):
            is_unresponsive = False
        elif entry.evidence and (entry.evidence.probe or entry.evidence.witnesses):
            is_unresponsive = True
        if is_unresponsive and entry.kind in ("refuted", "returned"):
            outages += now - entry.at <= WINDOW
            is_unresponsive = False
    return outages


def flapping_members(observer: str, outages: Mapping[str, int], peers: int) -> list[DoctorFinding]:
    """Return at most one finding, given the `outages` of members and the number of live `peers`."""
    names = sorted(name for name, count in outages.items() if count >= MIN_OUTAGES)
    if not names:
        return []
    names.sort(key=outages.__getitem__, reverse=True)
    who = listed([f"{name} ({outages[name]} times)" for name in names], MAX_LISTED_MEMBERS)
    seen = f"in the last {duration_text(WINDOW)}, {observer} lost and regained contact with {who}"
    is_own_fault = len(names) > 1 and 2 * len(names) > peers
    host = observer if is_own_fault else names[0]
    remedy = f"check the network link, the load and the restarts of {host}; see {explain_command(names[0])}"
    return [DoctorFinding(WARNING, "flapping", "" if is_own_fault else host, "", seen, remedy)]
