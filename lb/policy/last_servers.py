"""Keeps a backend serving when too many of its servers should be drained. This module does no I/O.

A server is *serving* if it is in rotation and presumably responds. It is *known to serve* once HAProxy has
checked it too. If fewer than `min_servers` servers of a backend are serving, the backend has a *shortfall*.
Some servers then stay in rotation although there is a reason to drain them. These are the backend's *last
servers*. `keep_last` chooses them in four steps:

1. Take the servers that have a reason to be drained, and are *usable*: they would get requests, and their
   address still belongs to their application.
2. Sort them, the safest first (`lb.policy.last_server_rank`).
3. Keep the first ones, until the shortfall is covered. Skip a server if:
   - a deploy is changing it, or has failed on it;
   - the backend's requests can wait, and waiting is safer than the server;
   - it is about to stop, and a server in rotation only awaits its first health check.
4. If the backend's other servers are all down, also keep its *fallbacks*. These are servers whose deploy has
   failed only a health check. The release may be sound: the database may be down, or the server may be a
   replica. HAProxy's health checks then decide which fallbacks get requests.

A *static server* is one that the operator has written into haproxy.cfg. Each static server lets a deploy or
``gossip drain`` take one more server out in step 3. A backend with a static server needs no step 4.

During a shortfall, `lb.policy.server_set` also keeps the servers of members that have left in haproxy.cfg,
for as long as they respond, so that they can be chosen here.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import islice

from gossip.serf.members import MemberStatus
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.last_server_rank import is_about_to_stop, rank
from lb.policy.plan import DEFAULT_WAIT, ServerKey
from lb.policy.rotation import Cause, exclusions_of
from lb.policy.rules import drain_reason, is_abandoned, is_serving
from lb.policy.tracked_server import TrackedServer

MAX_HANDOVER_TIME = 8.0
"""Seconds that the server of a member that has left may need to stop, and to fail its next health check."""
MAX_DEFAULT_DRAIN_TIME = DEFAULT_WAIT / 3
"""Seconds for which the default wait covers the drain of a last server whose application is about to stop.

An open stream can prolong that drain, and the restart needs the rest of the wait.
"""


def shortfall_of(servers: Collection[TrackedServer], inputs: PolicyInputs, minimum: int, now: float) -> int:
    """Return how many serving servers a backend lacks. A server that should be drained does not count."""
    has_serving_fallback = any(
        s.is_fallback and _is_known_to_serve(s, inputs, now) for s in servers if s.holds
    )
    # A fallback serves because the others were down. Only a check result shows that they have recovered.
    serves = _is_known_to_serve if has_serving_fallback else is_serving
    serving = (s for s in servers if drain_reason(s, inputs) is None and serves(s, inputs, now))
    return minimum - len(list(islice(serving, minimum)))


def keep_last(
    servers: Collection[TrackedServer], inputs: PolicyInputs, shortfall: int, now: float
) -> set[ServerKey]:
    """Return the last servers of a backend. `servers` are all of its configured servers."""
    if not shortfall:
        return set()
    reasons = {server: reason for server in servers if (reason := drain_reason(server, inputs)) is not None}

    # Steps 1 and 2
    usable = [server for server in reasons if _is_usable(server, inputs)]
    if not usable:
        return set()
    ranked = sorted(usable, key=lambda server: rank(server, reasons[server], inputs, now))

    # Step 3
    candidates = [server for server in ranked if _may_be_last(server, inputs, now)]
    if _waits_for_deploy(servers, inputs, now):
        candidates = []
    if _has_unchecked_server(servers, inputs):
        candidates = [server for server in candidates if not is_about_to_stop(server, reasons[server], now)]
    static_servers = inputs.static_servers.get(ranked[0].backend, 0)
    last = _cover_shortfall(candidates, shortfall, static_servers)

    # Step 4
    fallbacks = [server for server in ranked if server.is_fallback]
    if fallbacks and not static_servers:
        in_rotation = [server for server in servers if server not in reasons] + last
        if _needs_fallbacks(in_rotation, fallbacks, inputs, now):
            last += _choose_fallbacks(fallbacks, inputs, now)
    return {server.key for server in last}


def _is_usable(server: TrackedServer, inputs: PolicyInputs) -> bool:
    """Return whether `server` would get requests if it were not drained, and may be trusted with them."""
    if is_abandoned(server, inputs) or inputs.reported.applies(Cause.UNVERIFIED, server.key):
        return False
    return server.has_weight and inputs.health(server.key) is not Health.EXCLUDED


def _may_be_last(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    if server.hold is not None and server.hold.forbids_traffic:  # a deploy is changing it, or has failed
        return False
    return not _is_worse_than_waiting(server, inputs, now)


def _is_worse_than_waiting(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    """Return whether the requests of the backend can wait, and should do so instead of going to `server`."""
    if server.is_supervised and server.backend in inputs.waiting_by_default:
        is_stopping = server.is_gone or server.member_status is MemberStatus.LEAVING
        return is_stopping and now < server.changed_at + MAX_DEFAULT_DRAIN_TIME
    wait = inputs.waits.get(server.backend, 0.0)
    if not wait:
        return False
    if server.is_gone:
        # Wait first. If the server still runs afterwards, only its agent has stopped, so use the server.
        usable_from = server.changed_at + min(wait / 2, MAX_HANDOVER_TIME)
        return now < usable_from
    return server.member_status is MemberStatus.LEAVING


def _waits_for_deploy(servers: Collection[TrackedServer], inputs: PolicyInputs, now: float) -> bool:
    """Return whether the requests of a backend should wait while its only host runs a deploy.

    The deploy may take longer than requests can wait. So the host serves again after half of that time.
    """
    if len({server.member for server in servers}) != 1:
        return False
    if any(drain_reason(server, inputs) is not Cause.DEPLOY for server in servers):
        return False
    return all(now < server.changed_at + inputs.waits.get(server.backend, 0.0) / 2 for server in servers)


def _has_unchecked_server(servers: Iterable[TrackedServer], inputs: PolicyInputs) -> bool:
    """Return whether a server is in rotation that HAProxy has not checked since a reload.

    Such a server does not count as serving yet. But it does get requests, and it is a better choice than a
    server that is about to stop.
    """
    wanted = (s for s in servers if s.is_staying and s.has_weight and drain_reason(s, inputs) is None)
    return any(inputs.healths.get(server.key) is Health.UNKNOWN for server in wanted)


def _cover_shortfall(
    candidates: Sequence[TrackedServer], shortfall: int, static_servers: int
) -> list[TrackedServer]:
    """Return the first `shortfall` candidates, but let static servers replace those that a hold drains.

    With a shortfall of two and one static server, the first candidate is kept. The second is kept only if it
    has no hold, because static servers make a deploy possible but replace no server with another cause.
    """
    needed_despite_static = max(shortfall - static_servers, 0)
    needed = candidates[:needed_despite_static]
    replaceable = candidates[needed_despite_static:shortfall]
    return [*needed, *(server for server in replaceable if server.hold is None)]


def _needs_fallbacks(
    in_rotation: Iterable[TrackedServer], fallbacks: Iterable[TrackedServer], inputs: PolicyInputs, now: float
) -> bool:
    """Return whether the servers `in_rotation` cannot do without the `fallbacks`.

    Fallbacks begin to serve once all other servers are down. They stop once another server is known to serve.
    """
    if any(_is_known_to_serve(server, inputs, now) for server in fallbacks):
        return not any(_is_known_to_serve(server, inputs, now) for server in in_rotation)
    return all(inputs.health(server.key).is_down for server in in_rotation if _is_usable(server, inputs))


def _choose_fallbacks(
    ranked: Iterable[TrackedServer], inputs: PolicyInputs, now: float
) -> list[TrackedServer]:
    """Return the fallbacks to put into rotation.

    Of those that also have another cause to be drained, only the safest is used, and only if no other serves.
    """
    chosen, with_other_cause = [], []
    for server in ranked:
        causes = {each.cause for each in exclusions_of(server, inputs.reported)}
        if causes == {Cause.FAILED_DEPLOY}:
            chosen.append(server)
        else:
            with_other_cause.append(server)
    if any(_is_known_to_serve(server, inputs, now) for server in chosen):
        return chosen
    return chosen + with_other_cause[:1]


def _is_known_to_serve(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    """Return whether `server` is serving, and is not merely presumed to be after a reload."""
    return inputs.health(server.key) is not Health.UNKNOWN and is_serving(server, inputs, now)
