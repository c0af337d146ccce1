"""Matches a member's holds (`gossip.drain.holds`) with the servers that the member advertises."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from gossip.drain.holds import ROLE_PREFIX, Hold, Target, advertised, holds_in
from gossip.drain.protocol import out_name
from gossip.drain.releases import releases_in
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
    """Return whether `targets` include `server`. `tags` are those of the server's member."""
    services = {server.backend, _service_of(server.backend, tags, config)}
    return any(each.service in services and listens_at(each, (server.host, server.port)) for each in targets)


def release_of(backend: str, tags: Mapping[str, str], config: PlanConfig) -> str:
    """Return the release that a member with `tags` runs in `backend`, or "" if it has no name."""
    return releases_in(tags).get(_service_of(backend, tags, config), "")


def _service_of(backend: str, tags: Mapping[str, str], config: PlanConfig) -> str:
    """Return the `Target.service` by which a member's deploys refer to its servers in `backend`."""
    is_service = SERVICE + backend in tags or out_name(SERVICE + backend) in tags
    return backend if is_service or config.role_tag not in advertised(tags) else ROLE_PREFIX + config.role_tag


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
