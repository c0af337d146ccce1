"""Decides when a backend uses the servers of a failed deploy. This module does no I/O.

A *fallback* is a server whose deploy has failed only a health check. It is drained, but its release may be
sound: the database may be down, or the server may be a replica. So the fallbacks return to rotation once all
other servers are down, and HAProxy's health checks decide which of them get requests. They are drained again
once another server is known to serve.

For example, the database goes down while web-2 is being deployed, so that deploy fails. The health check of
web-1 fails too, and web-2 returns to rotation. When web-1 passes its check again, web-2 is drained.
"""

from collections.abc import Iterable

from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.rotation import Cause, exclusions_of
from lb.policy.rules import is_serving
from lb.policy.tracked_server import TrackedServer


def is_known_to_serve(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    """Return whether `server` is serving, and is not merely presumed to be after a reload."""
    return inputs.health(server.key) is not Health.UNKNOWN and is_serving(server, inputs, now)


def has_serving_fallback(servers: Iterable[TrackedServer], inputs: PolicyInputs, now: float) -> bool:
    """Return whether a fallback among `servers` is known to serve."""
    fallbacks = (server for server in servers if server.holds and server.is_fallback)
    return any(is_known_to_serve(server, inputs, now) for server in fallbacks)


def needs_fallbacks(
    in_rotation: Iterable[TrackedServer], fallbacks: Iterable[TrackedServer], inputs: PolicyInputs, now: float
) -> bool:
    """Return whether a backend needs its `fallbacks` in addition to the servers `in_rotation`."""
    if has_serving_fallback(fallbacks, inputs, now):
        has_recovered = any(is_known_to_serve(server, inputs, now) for server in in_rotation)
        return not has_recovered
    return all(inputs.health(server.key).is_down for server in in_rotation)


def choose_fallbacks(
    fallbacks: Iterable[TrackedServer], inputs: PolicyInputs, now: float
) -> list[TrackedServer]:
    """Return which of the `fallbacks`, given safest first, return to rotation.

    Of those that also have another cause to be drained, only the safest is used, and only if no other serves.
    """
    chosen, with_other_cause = [], []
    for server in fallbacks:
        causes = {each.cause for each in exclusions_of(server, inputs.reported)}
        if causes == {Cause.FAILED_DEPLOY}:
            chosen.append(server)
        else:
            with_other_cause.append(server)
    if has_serving_fallback(chosen, inputs, now):
        return chosen
    return chosen + with_other_cause[:1]
