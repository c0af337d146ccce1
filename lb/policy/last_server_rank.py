"""Ranks the servers that should be drained, by how safe each is as a last server. This module does no I/O.

`lb.policy.last_servers` keeps the servers with the lowest ranks in rotation. The aim is to choose a server
that responds now, and whose process is the most likely to keep running.

For example, web-1 and web-2 are healthy, and both are leaving. web-1 has been *released*: its member was told
that it may stop the server. So web-1 has `Risk.STOPPING`, and web-2 stays in rotation with `Risk.NONE`.
"""

import math
from enum import IntEnum
from typing import NamedTuple

from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import ServerKey
from lb.policy.rotation import Exclusion, Urgency, exclusions_of
from lb.policy.rules import STOP_TIME, is_responsive
from lb.policy.tracked_server import TrackedServer


class Risk(IntEnum):
    """How likely requests are to fail on a server that stays in rotation. A lower value is safer."""

    NONE = 0
    """The server is healthy and is not about to stop."""
    NEW = 1
    """The server is leaving and is too new to count as healthy, but it is in rotation.

    It has not been released. If it were drained, it would be released and would stop as well.
    """
    STOPPING = 2
    """The server is healthy, but its member has just left or it has been released."""
    UP = 3
    """HAProxy reports the server UP, but that result may be about the server's previous process."""
    UNKNOWN = 4
    """There is no health check result, or the server accepts requests without responding to them."""
    DOWN = 5
    """The health check fails. Draining the server gains nothing, and it may recover at any moment."""


class LastServerRank(NamedTuple):
    """The sort key of the candidates for a backend's last server. The lowest rank stays in rotation.

    The fields are compared from top to bottom, so each field only breaks ties in the fields above it.
    Without them, requests could reach a process at the moment when it exits.
    """

    risk: Risk
    """How likely requests are to fail on the server."""
    is_futile_handover: bool
    """Whether the server is drained and about to stop. Moving the traffic to it would gain nothing."""
    drain_urgency: Urgency
    """The urgency of the first cause to drain the server."""
    outlived_agent_since: float
    """When the member left, if the server has kept running since then. Otherwise infinity.

    A server that has outlived its agent is likely to keep running, and the longer it has, the more likely.
    """
    newest_drain_first: float
    """The negated time at which the drain was requested. The most recently drained server will stop last."""
    key: ServerKey
    """The final tie-breaker, so that all load balancers choose the same server."""


def rank(server: TrackedServer, inputs: PolicyInputs, now: float) -> LastServerRank:
    """Return the rank of `server`, which must have a cause to be drained."""
    exclusion = exclusions_of(server, inputs.reported)[0]
    urgency = exclusion.cause.urgency
    may_stop = _may_stop(server, urgency, now)
    has_outlived_agent = urgency is Urgency.GONE and not may_stop
    since = _drained_since(server, exclusion)
    return LastServerRank(
        risk=_risk(server, urgency, inputs, now),
        is_futile_handover=may_stop and inputs.health(server.key).is_drained,
        drain_urgency=urgency,
        outlived_agent_since=since if has_outlived_agent else math.inf,
        newest_drain_first=-since,
        key=server.key,
    )


def is_about_to_stop(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    """Return whether a `server` that should be drained may stop at any moment."""
    exclusion = exclusions_of(server, inputs.reported)[0]
    return _may_stop(server, exclusion.cause.urgency, now)


def _may_stop(server: TrackedServer, urgency: Urgency, now: float) -> bool:
    """Return whether the member of `server` has just left, or the server has been released."""
    if urgency is Urgency.GONE:
        return now < server.changed_at + STOP_TIME
    return server.released_until is not None and now < server.released_until


def _drained_since(server: TrackedServer, exclusion: Exclusion) -> float:
    """Return when the drain was requested. Only the times of equally urgent drains are compared."""
    if exclusion.cause.urgency is Urgency.OPERATOR:
        return exclusion.since or 0
    if exclusion.cause.urgency is Urgency.HOST and server.hold is not None:
        return server.hold.since  # the same at every load balancer
    return server.changed_at


def _risk(server: TrackedServer, urgency: Urgency, inputs: PolicyInputs, now: float) -> Risk:
    """Return how likely requests are to fail if `server` stays in rotation."""
    may_stop = _may_stop(server, urgency, now)
    if is_responsive(server, inputs, now):
        return Risk.STOPPING if may_stop else Risk.NONE
    health = inputs.health(server.key)
    awaits_release = urgency is Urgency.HOST and not may_stop
    if awaits_release and health in (Health.UP, Health.UNKNOWN):
        return Risk.NEW
    if inputs.check_result(server.key).is_down:
        return Risk.DOWN
    return Risk.UP if health.is_up else Risk.UNKNOWN
