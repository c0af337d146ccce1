"""Ranks the servers that should be drained, by how safe each is as a last server. This module does no I/O.

`lb.policy.last_servers` keeps the servers with the lowest ranks in rotation.
"""

import math
from enum import IntEnum
from typing import NamedTuple

from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import ServerKey
from lb.policy.rotation import Cause, Urgency, exclusions_of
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

    The fields are compared from top to bottom, so each field only breaks ties in the fields above it. Among
    equal risks, the aim is to choose the process that is most likely to keep running. Otherwise requests
    would reach a process at the moment when it exits.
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


def rank(server: TrackedServer, reason: Cause, inputs: PolicyInputs, now: float) -> LastServerRank:
    """Return the rank of `server` among the candidates for the last server of its backend."""
    may_stop = is_about_to_stop(server, reason, now)
    has_outlived_agent = reason.urgency is Urgency.GONE and not may_stop
    since = server.changed_at
    if reason.urgency is Urgency.OPERATOR:
        since = exclusions_of(server, inputs.reported)[0].since or 0
    elif reason.urgency is Urgency.HOST and server.hold is not None:
        since = server.hold.since  # the same at every load balancer
    return LastServerRank(
        risk=_risk(server, reason, inputs, now),
        is_futile_handover=may_stop and inputs.health(server.key).is_drained,
        drain_urgency=reason.urgency,
        outlived_agent_since=since if has_outlived_agent else math.inf,
        newest_drain_first=-since,
        key=server.key,
    )


def is_about_to_stop(server: TrackedServer, reason: Cause, now: float) -> bool:
    """Return whether `server` may stop at any moment: its member has just left, or it was released."""
    if reason.urgency is Urgency.GONE:
        return now < server.changed_at + STOP_TIME
    return server.released_until is not None and now < server.released_until


def _risk(server: TrackedServer, reason: Cause, inputs: PolicyInputs, now: float) -> Risk:
    """Return how likely requests are to fail if `server` stays in rotation."""
    may_stop = is_about_to_stop(server, reason, now)
    health = inputs.health(server.key)
    if is_responsive(server, inputs, now):
        return Risk.STOPPING if may_stop else Risk.NONE
    if reason.urgency is Urgency.HOST and not may_stop and health in (Health.UP, Health.UNKNOWN):
        return Risk.NEW
    if inputs.check_result(server.key).is_down:
        return Risk.DOWN
    return Risk.UP if health.is_up else Risk.UNKNOWN
