"""Decides how long a page cookie (`lb.haproxy.backend.cookies.page`) reaches a drained server. No I/O.

The last pages of a server that is being replaced still need their files, which the next release may lack. So
a planned drain begins with a *grace period*: the server gets no balanced pages, but serves the requests whose
cookie names it. The server then goes into maintenance, so that no cookie can keep the drain open.

A server that has failed, or whose hold forbids all traffic, has no grace period.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto

from msgspec import Struct

from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import Plan, ServerKey
from lb.policy.rotation import Cause, Exclusion

GRACE_PERIOD = 5.0
"""Seconds. The period fits into the default `leave_timeout`, and so into Docker's stop timeout."""
MAX_SHARE_OF_WAIT = 1 / 6
"""The part of `wait_for_server` that the grace period of a backend's only host may use up."""
_PLANNED = frozenset((Cause.LEAVING, Cause.DEPLOY, Cause.HOST_DRAIN, Cause.OUTDATED, Cause.OPERATOR_DRAIN))

Causes = Mapping[ServerKey, Sequence[Exclusion]]


class _State(Enum):
    DRAINED = auto()  # an ordinary drain, in which the health checks continue
    GRACE = auto()  # page cookies reach the server until its grace period ends
    CLOSED = auto()  # in maintenance, so that no cookie reaches the server


class PageDrains(Struct, frozen=True):
    """The drained servers of the backends that have a page cookie."""

    grace_ends: Mapping[ServerKey, float] = {}  # of the servers that are in their grace periods
    closed: frozenset[ServerKey] = frozenset()  # the servers that no cookie may reach
    leaving_since: Mapping[ServerKey, float] = {}  # also of the last servers, which are not drained yet

    def updated(
        self, causes: Causes, drained: Mapping[ServerKey, Cause], plan: Plan, inputs: PolicyInputs, now: float
    ) -> "PageDrains":
        """Return the state after a decision. `causes` are those of the backends with a page cookie."""
        leaving = (key for key, exclusions in causes.items() if exclusions[0].cause is Cause.LEAVING)
        leaving_since = {key: self.leaving_since.get(key, now) for key in leaving}
        with_replacement = _backends_with_replacement(causes, plan, inputs)
        grace_ends, closed = {}, set()
        for key in causes.keys() & drained.keys():
            cause, backend, health = drained[key], key[1], inputs.health(key)
            has_replacement = backend in with_replacement
            wait = inputs.waits.get(backend, 0.0)
            period = GRACE_PERIOD if has_replacement else _period_without_replacement(cause, wait)
            # A leave has a time limit, which also runs while the server is needed as a last server.
            latest_end = leaving_since.get(key, now) + period
            end = min(latest_end, self.grace_ends.get(key, latest_end))  # a period is never extended
            may_serve = now < end and _may_serve(causes[key], health)
            state = self._next_state(key, cause, health, has_replacement=has_replacement, may_serve=may_serve)
            if state is _State.GRACE:
                grace_ends[key] = end
            elif state is _State.CLOSED:
                closed.add(key)
        return PageDrains(grace_ends, frozenset(closed), leaving_since)

    def _next_state(
        self, key: ServerKey, cause: Cause, health: Health, *, has_replacement: bool, may_serve: bool
    ) -> _State:
        if cause not in _PLANNED and cause is not Cause.UNVERIFIED:
            return _State.DRAINED
        if cause is Cause.OPERATOR_DRAIN and not has_replacement:
            return _State.DRAINED  # its health check must show whether it could take over as the last server
        if key in self.closed:
            return _State.CLOSED
        if cause is Cause.UNVERIFIED:
            # Maintenance stops the health checks, so it begins only once something responds.
            return _State.CLOSED if health.is_up else _State.DRAINED
        return _State.GRACE if may_serve else _State.CLOSED


def _may_serve(exclusions: Sequence[Exclusion], health: Health) -> bool:
    if health.is_down:
        return False
    return not any(each.hold.forbids_traffic for each in exclusions if each.hold)


def _period_without_replacement(cause: Cause, wait: float) -> float:
    """Return the grace period while all servers of a backend stop. That period prolongs the outage.

    After a restart, the same release serves the files. Only a deploy is known to change them.
    """
    if cause is not Cause.DEPLOY:
        return 0.0
    return min(GRACE_PERIOD, wait * MAX_SHARE_OF_WAIT) if wait else GRACE_PERIOD


def _backends_with_replacement(causes: Causes, plan: Plan, inputs: PolicyInputs) -> set[str]:
    """Return those backends of `causes` in which a server stays in rotation."""
    affected = {backend for _, backend, _ in causes}
    servers = (server for backend in plan.backends if backend.name in affected for server in backend.servers)
    staying = (server for server in servers if server.weight and server.key not in causes)
    return {server.backend for server in staying if not inputs.health(server.key).is_down}
