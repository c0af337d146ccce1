"""What the judge of traffic publishes for the status and the metrics."""

from collections.abc import Mapping
from enum import StrEnum

from msgspec import Struct

from lb.policy.view import ServerName

WAIT_ADVICE = 'to let requests wait for a server, set wait_for_server = "30s" in [lb]'


class Kept(StrEnum):
    """Why a failing server is not ejected. The values appear in the JSON status and in the metrics."""

    OFF = "off"
    AFFINITY = "affinity"
    WARMING_UP = "warming up"
    OVERLOAD = "overload"
    NO_GAIN = "no gain"
    NEEDED = "needed"
    LIMIT = "limit"
    NO_EVIDENCE = "no evidence"  # it is not clearly worse than its peers


class ShortOutage(Struct, frozen=True):
    """A backend had no server for a few `seconds`, and its requests did not wait."""

    ended_at: float
    seconds: float
    failed: int  # requests


class Findings(Struct, frozen=True):
    """The result of one poll."""

    kept: Mapping[ServerName, Kept] = {}  # the servers in rotation that are clearly worse than their peers
    overloaded: Mapping[str, float] = {}  # by backend: the seconds that requests wait longer than usual
    backlogs: Mapping[ServerName, int] = {}  # the waiting requests of slow servers, also of ejected ones
    short_outages: Mapping[str, ShortOutage] = {}  # the latest outage of each backend, for a while


NO_FINDINGS = Findings()
