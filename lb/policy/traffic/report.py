"""What the judge of traffic publishes for the status and the metrics."""

from collections.abc import Mapping
from enum import StrEnum

from msgspec import Struct

from lb.policy.view import ServerName


class Kept(StrEnum):
    """Why a failing server is not ejected. The values appear in the JSON status and in the metrics."""

    OFF = "off"
    PARTIAL = "partial"  # it may serve some requests, which is enough with default settings
    CONFIRMING = "confirming"  # it seems to serve nothing, but not yet for long enough
    AFFINITY = "affinity"
    WARMING_UP = "warming up"
    OVERLOAD = "overload"
    NO_GAIN = "no gain"
    NEEDED = "needed"
    LIMIT = "limit"
    NO_EVIDENCE = "no evidence"  # it is not clearly worse than its peers, or they fail too


class JudgeReport(Struct, frozen=True):
    """The result of one poll."""

    kept: Mapping[ServerName, Kept] = {}  # the servers in rotation that are clearly worse than their peers
    overloaded: Mapping[str, float] = {}  # by backend: the seconds that requests wait longer than usual
    backlogs: Mapping[ServerName, int] = {}  # the waiting requests of slow servers, also of ejected ones


EMPTY_REPORT = JudgeReport()
