"""Decides which drained servers go into maintenance, and how they come back. No I/O.

A drain keeps new clients away from a server. Maintenance also keeps sticky clients away, but it stops the
health checks. `lb.policy.rules` chooses the drains, and `wanted_states` chooses the maintenance, for HAProxy
and for the simulator. The usual reason is a member's hold (`gossip.drain.holds`).

With ``on-marked-down shutdown-sessions``, maintenance would abort requests, so it waits until the server is
idle. Busy sticky clients can then use up a leaving member's `leave_timeout`.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from gossip.drain.holds import Hold
from lb.policy.members import MemberState
from lb.policy.plan import Server, ServerKey
from lb.policy.view import ServerName


class HeldServers(NamedTuple):
    """The servers that must get no requests at all, not even from clients with a sticky session."""

    servers: frozenset[Server] = frozenset()
    stopping: frozenset[Server] = frozenset()  # those that a deploy stops now, whatever requests they have
    unknown: frozenset[Server] = frozenset()  # gossip has not mentioned their members since the start
    fallbacks: frozenset[Server] = frozenset()  # see `lb.policy.fallbacks`; also in `servers` unless needed
    unresponsive: frozenset[Server] = frozenset()  # drained because their hosts hang
    absent: frozenset[Server] = frozenset()  # see `lb.policy.absent_servers`
    leaving: frozenset[Server] = frozenset()  # their members are leaving, or have withdrawn these containers


class BackendTraits(NamedTuple):
    """What the configuration of a backend means for the maintenance of its servers."""

    has_sessions: bool = False  # sticky clients reach a drained server
    requests_wait: bool = False  # while the backend has no server
    may_select_primary: bool = False  # its health check may tell a primary from the replicas
    may_abort_requests: bool = False  # when a server goes DOWN or into maintenance


class WantedStates(NamedTuple):
    """The servers that belong in maintenance, and the conditions for entering and leaving it."""

    maintenance: frozenset[ServerName] = frozenset()
    when_idle: frozenset[ServerName] = frozenset()  # enter maintenance only once they have no requests
    undecided: frozenset[ServerName] = frozenset()  # stay in maintenance if a previous run has put them there
    must_pass: frozenset[ServerName] = frozenset()  # after maintenance, they are DOWN until a check passes
    kept: frozenset[ServerName] = frozenset()  # while the plan lacks them, maintenance replaces deletion


def wanted_states(held: HeldServers, traits: Callable[[str], BackendTraits]) -> WantedStates:
    """Return the states for the `held` servers. `traits` takes the name of a backend."""
    # After maintenance, a promoted replica would first have to pass several checks, so a drain is better.
    replicas = {each for each in held.fallbacks if traits(each.backend).may_select_primary}
    maintenance = held.servers - {each for each in replicas if not traits(each.backend).has_sessions}
    maintenance |= {each for each in held.unresponsive | held.leaving if traits(each.backend).has_sessions}
    may_wait = (maintenance - held.stopping) | held.absent
    when_idle = {each for each in may_wait if traits(each.backend).may_abort_requests}
    # Waiting requests would all go to a returning server at once, so its port must be open.
    awaited = {each for each in held.absent if traits(each.backend).requests_wait}
    return WantedStates(
        maintenance=_names(maintenance),
        when_idle=_names(when_idle),
        undecided=_names(held.unknown),
        must_pass=_names(held.fallbacks | awaited),
        kept=_names(held.absent),
    )


def _names(servers: Iterable[Server]) -> frozenset[ServerName]:
    return frozenset(server.full_name for server in servers)


def holds_by_server(member: MemberState) -> dict[ServerKey, tuple[Hold, ...]]:
    """Return the holds that keep each of the member's servers out of rotation. The strictest comes last."""
    found = {}
    for registration in member.registrations if member.holds else ():
        if holds := [hold for hold in member.holds_of(registration) if hold.is_out]:
            found[registration.key] = tuple(sorted(holds, key=lambda hold: hold.forbids_traffic))
    return found
