"""Finds and addresses the other load balancers: the members with the same ``role`` tag as this one."""

import re

from gossip.agent.agent import Agent
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import QueryRequest

ROLE = "role"
QUERY_TIMEOUT = 3.0
"""Seconds to wait for the responses of peers."""


def peer_query(agent: Agent, name: str, payload: bytes, seconds: float = QUERY_TIMEOUT) -> QueryRequest:
    """Return a query to all members that have the same ``role`` tag as the balancer `agent`."""
    role = re.escape(agent.driver.node.tags[ROLE])
    return QueryRequest(
        name=name, payload=payload, tags={ROLE: f"^{role}$"}, wants_acks=False, timeout=seconds
    )


def peer_balancers(agent: Agent, status: MemberStatus = MemberStatus.ALIVE) -> list[str]:
    """Return the other balancers that have `status`. The HAProxy of a failed one may still serve."""
    own, *others = agent.driver.node.notable_members()
    return [member.name for member in others if member.status is status and is_peer(own, member)]


def is_peer(own: SerfMember, other: SerfMember) -> bool:
    """Return whether `other` is a peer of the load balancer `own`."""
    return ROLE in own.tags and other.tags.get(ROLE) == own.tags[ROLE]
