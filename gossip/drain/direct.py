"""Chooses which of an agent's own messages go directly to the load balancers, ahead of gossip.

In a busy cluster, such as during a rollout, gossip waits for ticks of 200 ms (see `gossip.swim.fast_gossip`).
A load balancer should not wait that long, so the agent also sends it a copy of each change of its own, and of
each query that is addressed to it. The copies are Serf's ordinary messages. They are not acknowledged: if a
copy is lost, gossip delivers the original.

An agent speaks only for itself here. A suspicion or a failure of another member still travels by gossip.
"""

from collections.abc import Iterable

from gossip.drain.protocol import TAG, is_script_balancer
from gossip.serf.effects import Effect, JoinEnded, MemberLeaving, MemberLeft, MemberUpdated
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.serf.queries import QueryRequest

MAX_RECIPIENTS = 64
"""The most load balancers that get a copy of one message. Any others get the message by gossip."""


def notify_balancers(node: SerfNode, effects: Iterable[Effect]) -> None:
    """Send the status of `node` to the load balancers, if `effects` show that it has joined or changed."""
    if any(_is_own_change(effect, node.name) for effect in effects) and (
        names := _balancers_among(node.members(), node.name)
    ):
        node.send_status(names)


def query_recipients(node: SerfNode, request: QueryRequest) -> tuple[str, ...]:
    """Return the load balancers that `request` selects, by their names or by their tag."""
    if request.nodes:
        return _balancers_among(filter(None, map(node.member, request.nodes)), node.name)
    return _balancers_among(node.members(), node.name) if TAG in request.tags else ()


def _is_own_change(effect: Effect, name: str) -> bool:
    if isinstance(effect, JoinEnded):
        return effect.others > 0
    return isinstance(effect, MemberUpdated | MemberLeaving | MemberLeft) and effect.member.name == name


def _balancers_among(members: Iterable[SerfMember], own_name: str) -> tuple[str, ...]:
    return tuple(
        member.name
        for member in members
        if (TAG in member.tags or is_script_balancer(member.tags))
        and member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
        and member.name != own_name
    )[:MAX_RECIPIENTS]
