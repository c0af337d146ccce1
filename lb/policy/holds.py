"""Matches a member's holds (`gossip.drain.holds`) with the servers that the member advertises."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from gossip.drain.holds import Hold, Target, holds_in
from gossip.drain.targets import listens_at
from gossip.serf.tags import SERVICE
from lb.policy.plan import MemberFact, PlanConfig, Registration, Server, ServerKey


class HeldServers(NamedTuple):
    """The servers that must get no requests at all, not even from clients with a sticky session."""

    servers: frozenset[Server] = frozenset()
    stopping: frozenset[Server] = frozenset()  # those that a deploy stops now, whatever requests they have
    unknown: frozenset[Server] = frozenset()  # gossip has not mentioned their members since the start


def covers(
    targets: Iterable[Target], server: Registration | Server, tags: Mapping[str, str], config: PlanConfig
) -> bool:
    """Return whether `targets` include `server`. `tags` are its member's, as if nothing were drained."""
    is_by_role = SERVICE + server.backend not in tags
    return any(
        (is_by_role and target.tag == config.role_tag if target.is_role else target.service == server.backend)
        and listens_at(target, (server.host, server.port))
        for target in targets
    )


def holds_by_server(
    fact: MemberFact, registrations: Iterable[Registration], config: PlanConfig
) -> dict[ServerKey, Hold]:
    """Return the strictest hold that keeps each of a member's `registrations` out of rotation, if any."""
    holds = sorted(
        (hold for hold in holds_in(fact.tags) if hold.is_out), key=lambda hold: hold.forbids_traffic
    )
    return {
        registration.key: hold
        for registration in registrations
        for hold in holds
        if covers(hold.targets, registration, fact.tags, config)
    }
