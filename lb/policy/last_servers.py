"""Keeps a backend serving when too many of its servers should be drained. This module does no I/O.

A backend needs `min_servers` servers that serve. The number that it lacks is its *shortfall*. To cover a
shortfall, some servers stay in rotation although they should be drained. These are its *last servers*.

For example, a backend needs one server, and has web-1 and web-2. An operator drains web-1, and then web-2
begins to leave. Both should be drained, so the shortfall is 1. web-1 becomes the last server, because it will
keep running.

`keep_last` chooses among the servers that should be drained, in four steps:

1. Sort those that could take requests, the safest first (`lb.policy.last_server_rank`).
2. Skip those for which there is a better choice, such as letting the requests wait.
3. Keep the first ones, until the shortfall is covered.
4. If all servers in rotation are down, add the servers of failed deploys (`lb.policy.fallbacks`).

Step 2 matters because HAProxy can hold requests while a backend has no server. The *default wait* does so in
the first seconds of an outage. A *configured wait* is the operator's `wait_for_server`. Waiting is safer than
a server that is about to stop, but a server must be back before the wait ends:

| Wait | The server is skipped |
|---|---|
| Default | For 5 s after its member begins to leave or has left, but only under ``gossip run``. |
| Configured | While its member is leaving, and then for half of the wait, but at most 8 s. |

During a shortfall, `lb.policy.server_set` also keeps the servers of members that have left in haproxy.cfg,
for as long as they respond, so that they can be chosen here.
"""

from collections.abc import Collection, Iterable, Sequence

from gossip.serf.members import MemberStatus
from lb.policy.fallbacks import choose_fallbacks, has_serving_fallback, is_known_to_serve, needs_fallbacks
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.last_server_rank import is_about_to_stop, rank
from lb.policy.plan import DEFAULT_WAIT, ServerKey
from lb.policy.rotation import Cause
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
    # A fallback serves because the others were down. Only a check result shows that they have recovered.
    serves = is_known_to_serve if has_serving_fallback(servers, inputs, now) else is_serving
    shortfall = minimum
    for server in servers:
        if not shortfall:
            break
        if drain_reason(server, inputs) is None and serves(server, inputs, now):
            shortfall -= 1
    return shortfall


def keep_last(
    servers: Collection[TrackedServer], inputs: PolicyInputs, shortfall: int, now: float
) -> set[ServerKey]:
    """Return the last servers of a backend. `servers` are all of its configured servers."""
    if not shortfall:
        return set()

    # Step 1
    usable = [server for server in servers if _is_usable(server, inputs)]
    to_drain = [server for server in usable if drain_reason(server, inputs) is not None]
    if not to_drain:
        return set()
    to_drain.sort(key=lambda server: rank(server, inputs, now))

    # Step 2
    candidates = [server for server in to_drain if _may_be_last(server, inputs, now)]
    if _waits_for_deploy(servers, inputs, now):
        candidates = []
    if _has_unchecked_server(servers, inputs):
        candidates = [server for server in candidates if not is_about_to_stop(server, inputs, now)]

    # Step 3. Static servers are those that the operator has written into haproxy.cfg.
    backend = to_drain[0].backend
    static_servers = inputs.static_servers.get(backend, 0)
    last = _cover_shortfall(candidates, shortfall, static_servers)

    # Step 4. A backend with a static server needs no fallbacks.
    fallbacks = [server for server in to_drain if server.is_fallback]
    if fallbacks and not static_servers:
        in_rotation = [server for server in usable if drain_reason(server, inputs) is None] + last
        if needs_fallbacks(in_rotation, fallbacks, inputs, now):
            last += choose_fallbacks(fallbacks, inputs, now)
    return {server.key for server in last}


def _is_usable(server: TrackedServer, inputs: PolicyInputs) -> bool:
    """Return whether `server` would get requests if it were not drained, and may be trusted with them."""
    if is_abandoned(server, inputs) or inputs.reported.applies(Cause.UNVERIFIED, server.key):
        return False  # another application may have its address
    return server.has_weight and inputs.health(server.key) is not Health.EXCLUDED


def _may_be_last(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    if server.hold is not None and server.hold.forbids_traffic:
        return False  # a deploy is changing the server, or has failed on it
    return not _is_worse_than_waiting(server, inputs, now)


def _is_worse_than_waiting(server: TrackedServer, inputs: PolicyInputs, now: float) -> bool:
    """Return whether requests should wait in HAProxy for another server, instead of going to `server`."""
    # The default wait is only for an application that is known to stop with its agent.
    if server.is_supervised and server.backend in inputs.waiting_by_default:
        return _prefers_default_wait(server, now)
    if configured_wait := inputs.waits.get(server.backend):
        return _prefers_configured_wait(server, configured_wait, now)
    return False


def _prefers_default_wait(server: TrackedServer, now: float) -> bool:
    is_stopping = server.member_status is MemberStatus.LEAVING or server.is_gone
    return is_stopping and now < server.changed_at + MAX_DEFAULT_DRAIN_TIME


def _prefers_configured_wait(server: TrackedServer, wait: float, now: float) -> bool:
    if server.is_gone:
        # Wait first. If the server still runs afterwards, only its agent has stopped, so use the server.
        return now < server.changed_at + min(wait / 2, MAX_HANDOVER_TIME)
    return server.member_status is MemberStatus.LEAVING


def _waits_for_deploy(servers: Collection[TrackedServer], inputs: PolicyInputs, now: float) -> bool:
    """Return whether the requests of a backend should wait while its only host runs a deploy.

    The deploy may take longer than requests can wait. So after half of the configured wait, the host's
    servers are candidates again, unless the deploy forbids traffic.
    """
    hosts = {server.member for server in servers}
    if len(hosts) != 1:
        return False
    if any(drain_reason(server, inputs) is not Cause.DEPLOY for server in servers):
        return False
    first_drained = min(servers, key=lambda server: server.changed_at)
    configured_wait = inputs.waits.get(first_drained.backend, 0.0)
    return now < first_drained.changed_at + configured_wait / 2


def _has_unchecked_server(servers: Iterable[TrackedServer], inputs: PolicyInputs) -> bool:
    """Return whether a server is in rotation that HAProxy has not checked since a reload.

    Such a server does not count as serving yet. But it does get requests, and it is a better choice than a
    server that is about to stop.
    """
    for server in servers:
        is_in_rotation = server.is_staying and server.has_weight and drain_reason(server, inputs) is None
        if is_in_rotation and inputs.healths.get(server.key) is Health.UNKNOWN:
            return True
    return False


def _cover_shortfall(
    candidates: Sequence[TrackedServer], shortfall: int, static_servers: int
) -> list[TrackedServer]:
    """Return the first `shortfall` candidates, except those that a static server replaces.

    Each static server lets a deploy or ``gossip drain`` take one more server out of rotation. It replaces no
    server with another cause. With a shortfall of two and one static server, the first candidate is kept, and
    the second is kept unless a deploy or ``gossip drain`` holds it.
    """
    needed = max(shortfall - static_servers, 0)
    replaceable = candidates[needed:shortfall]
    not_replaced = [server for server in replaceable if server.hold is None]
    return [*candidates[:needed], *not_replaced]
