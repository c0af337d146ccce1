"""When a server gets requests, and when it goes.

| a server whose member | is | until |
|---|---|---|
| is alive | serving | |
| leaves | drained | no request is left: then it may stop |
| is drained by a person | drained | the person ends it |
| is alive, but the server answers no request | drained | it answers |
| left, or is no server any more | drained | half a second later: gone |
| failed, or was never seen | serving: the balancer's checks keep requests away | both witnesses agree: gone |
| is gone, and another has its address | gone at once: other pages may answer there | |

One rule stands above the table: the last servers of a backend that can answer serve on, whoever wants them
out, until as many others do; until then, those that left stay drained while they answer, and the next of them
takes over. Only a server whose address another one has goes even then. And while most other members have
failed for this balancer, or all, it is probably the one that is cut off: no failure counts.

The witnesses of a failure are gossip, which hears the agent, and the balancer, which checks the server. Where
the server's host refuses connections, the process is gone, and nobody need wait. Where nothing answers, the
network may be broken, which would deceive both, so they must agree for a while. Pure; `lb.policy.server_set`
puts the answers together, and `_keeps_line` there has the last word on a removal.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum, IntEnum, StrEnum, auto

from gossip.serf.members import MemberStatus
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import ServerKey
from lb.policy.tracked_server import TrackedServer

AGREED_FOR = {Health.REFUSED: 0.0, Health.DOWN: 30.0, Health.UNCHECKED: 60.0}
"""Seconds for which the balancer's word must stand, without a break, until a failed server may go. A server
without a check has no second witness; if gossip has never mentioned its member, it stays."""
CHECK_TIME = 5.0
"""Seconds in the file after which a server counts as serving although the balancer has no verdict on it:
right after a reload this is true of all."""
RETURN_TIME = 1.0
"""Seconds after the return of a member for which the balancer may still call its server UP because of the
last process: that is how long its checks take."""
STOP_TIME = 2.0
"""Seconds after a leave for which a server may be about to stop; one that answers later runs on alone."""


class WaitReason(StrEnum):
    """What a change waits for, in one word for people."""

    LAST = "min_backends"  # another server that answers
    ISOLATED = "isolated"  # any word from the cluster
    MINORITY = "minority"  # the larger part of the cluster
    DISPUTED = "disputed"  # the balancer calls the server UP
    UNCONFIRMED = "unconfirmed"  # the balancer has no verdict
    SILENT = "silent"  # nothing answers: the server may return
    MOVING = "moving"  # an answer at the new address


class DrainReason(Enum):
    """Why a server should get no new requests; of the last ones, those with the first of these serve on."""

    DRAINED = "drained by a person"
    LEAVING = "its member leaves"
    GONE = "its member left"
    SILENT = "it answers no request"


class Risk(IntEnum):
    """How likely requests fail at a server that serves on as the last one; the least first."""

    NONE = auto()  # it answers, and is not about to stop
    NEW = auto()  # a leaver that has just come, but has requests; once drained, it would stop as well
    STOPPING = auto()  # it answers, but has just left, or was told that it may stop
    UP = auto()  # perhaps because of its last process
    UNKNOWN = auto()  # or silent: then it has at least accepted requests
    DOWN = auto()  # nothing is gained by a drain, and it may be back in a moment


def reason_to_stop(server: TrackedServer, view: PolicyInputs) -> DrainReason | None:
    """Return why `server` should get no new requests, None if it should."""
    if server.key in view.silent:
        return DrainReason.SILENT
    if server.is_gone:
        return DrainReason.GONE
    if server.status is MemberStatus.LEAVING:
        return DrainReason.LEAVING
    return DrainReason.DRAINED if server.member in view.drained else None


def serves(server: TrackedServer, view: PolicyInputs, now: float) -> bool:
    """Return whether `server` gets requests and answers them, as far as anybody can know."""
    return server.has_weight and not view.health(server.key).is_drained and answers(server, view, now)


def is_abandoned(server: TrackedServer, view: PolicyInputs) -> bool:
    """Return whether another application may be the next to answer at the address of `server`.

    A health check cannot tell two applications apart. So an abandoned server never serves again, not even as
    the last server of its backend: a 503 is better than a response from the wrong application.
    """
    has_stopped = server.is_gone and view.healths.get(server.key, Health.UNKNOWN).is_down
    return server.is_disowned or has_stopped


def answers(server: TrackedServer, view: PolicyInputs, now: float) -> bool:
    """Return whether `server` would answer requests now, as far as anybody can know."""
    match view.health(server.key):
        case Health.UP | Health.DRAINED:
            return now >= server.returned_at + RETURN_TIME
        case Health.UNCHECKED:
            is_known = True
        case Health.UNKNOWN | Health.IDLE:
            is_known = now >= max(server.listed_at, server.returned_at) + CHECK_TIME
        case _:
            return False
    return is_known and not server.is_missing and server.member not in view.suspects


def count_serving(servers: Iterable[TrackedServer], view: PolicyInputs, now: float) -> int:
    """Return how many of `servers` serve and are to go on with it."""
    return sum(serves(server, view, now) for server in servers if reason_to_stop(server, view) is None)


def keep_last(
    servers: Collection[TrackedServer], view: PolicyInputs, lacking: int, now: float
) -> tuple[Mapping[ServerKey, DrainReason], frozenset[ServerKey]]:
    """Return which `servers` of one backend get no new requests, and which serve on as the last ones.

    Args:
        servers: all that the file has in this backend.
        view: as of `now`.
        lacking: how many must serve on although they should stop.
        now: monotonic seconds.
    """
    stops = {server: reason for server in servers if (reason := reason_to_stop(server, view)) is not None}
    able = [s for s in stops if s.has_weight and view.health(s.key) is not Health.EXCLUDED]
    able = [server for server in able if not is_abandoned(server, view)]
    # One that HAProxy has, but has not checked since a reload, gets requests: better than one that stops.
    wanted = (s for s in servers if s.is_staying and s.has_weight and s not in stops)
    if any(view.healths.get(server.key) is Health.UNKNOWN for server in wanted):
        able = [server for server in able if not _may_stop(server, stops[server], now)]
    able.sort(key=lambda server: _preference(server, stops[server], view, now))
    last = frozenset(server.key for server in able[:lacking])
    return {server.key: stops[server] for server in stops if server.key not in last}, last


def _may_stop(server: TrackedServer, why: DrainReason, now: float) -> bool:
    """Return whether `server` is about to stop: it has just left, or was told that it may."""
    return now < (server.changed_at + STOP_TIME if why is DrainReason.GONE else server.released_until)


def _risk(server: TrackedServer, why: DrainReason, view: PolicyInputs, now: float) -> Risk:
    may_stop, health = _may_stop(server, why, now), view.health(server.key)
    if answers(server, view, now):
        return Risk.STOPPING if may_stop else Risk.NONE
    if why is DrainReason.LEAVING and not may_stop and health in (Health.UP, Health.UNKNOWN):
        return Risk.NEW
    if view.healths.get(server.key, Health.UNKNOWN).is_down:
        return Risk.DOWN
    return Risk.UP if health.is_up else Risk.UNKNOWN


def _preference(
    server: TrackedServer, why: DrainReason, view: PolicyInputs, now: float
) -> tuple[object, ...]:
    """Return the rank of `server` as the last one; the lowest serves on.

    At the same risk, it is the one that is likeliest to run on: who has outlived its agent, or was asked to
    stop last. Otherwise requests would go to a process in the moment in which it ends.
    """
    since = view.drained.get(server.member, 0) if why is DrainReason.DRAINED else server.changed_at
    may_stop = _may_stop(server, why, now)
    turn = (0, since) if why is DrainReason.GONE and not may_stop else (1, -since)
    is_handover = may_stop and view.health(server.key).is_drained  # to one that stops: it gains nothing
    return _risk(server, why, view, now), is_handover, list(DrainReason).index(why), turn, server.key


def doubt(server: TrackedServer, view: PolicyInputs) -> WaitReason | None:
    """Return why the failure of a missing `server` does not count yet, None if both witnesses agree."""
    match view.health(server.key):
        case Health.UP | Health.DRAINED | Health.EXCLUDED:
            return WaitReason.DISPUTED
        case Health.UNKNOWN | Health.IDLE:
            return WaitReason.UNCONFIRMED
        case Health.UNCHECKED if server.status is MemberStatus.NONE:
            return WaitReason.UNCONFIRMED
    return WaitReason.MINORITY if view.is_minority else None


def certain_at(server: TrackedServer, view: PolicyInputs) -> float:
    """Return from when on the failure of a missing `server` is certain; both witnesses must agree now."""
    assert server.agreed_since is not None, "a failure that somebody contradicts"
    return server.agreed_since + AGREED_FOR[view.health(server.key)]
