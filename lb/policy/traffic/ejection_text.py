"""Everything that the status and the commands say about an ejection. The log shows `states.Trigger`."""

from collections.abc import Collection

from lb.policy.traffic.report import Kept

PHRASE = "because it was ejected"
STATEMENT = "it was ejected, because it fails more requests than the other servers, or is far slower"
REMEDY = "check its application; it is tried again within a minute"
_KEPT_BECAUSE = {
    Kept.OFF: "ejection is off for it",
    Kept.PARTIAL: (
        "it may still serve some requests; if the backend can spare a host, set eject = true in "
        "[lb.backend.{backend}]"
    ),
    Kept.CONFIRMING: "it has only just stopped serving, and gossip-lb waits to see whether that lasts",
    Kept.AFFINITY: "clients are tied to it, and it may still serve some of them",
    Kept.WARMING_UP: "it is new, and may be warming up",
    Kept.OVERLOAD: "the other servers cannot carry its load",
    Kept.NO_GAIN: "the other servers failed requests while it was ejected",
    Kept.NEEDED: "too few servers would remain",
    Kept.LIMIT: "other ejections use up max_unavailable",
    Kept.NO_EVIDENCE: "nothing shows that the other servers would do better",
}


def ejected_text(names: str, ejected: Collection[str], slow: Collection[str]) -> str:
    """Return a text such as "a and b ejected for failing requests". `names` lists the `ejected` servers."""
    reasons = {"being slow" if name in slow else "failing requests" for name in ejected}
    return f"{names} ejected for {' or '.join(sorted(reasons))}"


def kept_text(backend: str, server: str, reason: Kept) -> str:
    """Return why a failing or slow server stays in rotation."""
    return f"{server} is not ejected, because {_KEPT_BECAUSE[reason].format(backend=backend)}"
