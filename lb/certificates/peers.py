"""Asks the other load balancers for which names they serve a trusted certificate, and answers them.

A question is a series of digests of names. The response has those digests whose names the peer's HAProxy
serves with a trusted certificate. A peer that does not respond has no certificate, as far as a redirect is
concerned. But a peer that is not ``gossip-lb``, such as a plain agent with the same role, would then delay
redirects forever. Its agent acknowledges each query and never responds. Such a peer counts as ready.
"""

import hashlib
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.errors import LocalProtocolError
from gossip.serf.effects import QueryAcked, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.queries import IncomingQuery
from gossip.serving.listening import listening
from lb.certificates.published import wildcard_for
from lb.peer_group import is_peer, peer_balancers, peer_query

QUESTION, ANNOUNCEMENT = "lb-certificates", "lb-acme-on"
QUESTION_TIMEOUT = 2.0
"""Seconds to wait for the responses. A new certificate is published after this wait."""
DIGEST_BYTES, DIGESTS_PER_QUERY = 8, 64
RESTART_TIME = 20.0
"""Seconds for which a peer that has left or failed still counts, and for which a start waits for its seeds.

An operator often restarts a load balancer to give it ``acme_email``.
"""
SILENT_ROUNDS, SILENT_ROUNDS_AFTER_RESPONSE = 3, 10
"""Acknowledged questions without a response, in a row, after which a peer is no longer waited for."""
MAX_ANNOUNCEMENTS = 3


class Questions:
    """Sends the questions of the load balancer `agent`, which has just started."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._started_at = agent.driver.now()
        self._rounds_left: dict[str, int] = {}  # by peer, until it is no longer waited for

    async def ask(self, hosts: Collection[str]) -> dict[str, frozenset[str]] | None:
        """Return which of `hosts` and their wildcards each peer serves, or None if the peers are unknown."""
        if not hosts or self._is_joining():
            return None
        names = {_digest(name): name for host in hosts for name in (host, wildcard_for(host))}
        digests, acked, responses = list(names), set[str](), dict[str, set[bytes]]()
        async with trio.open_nursery() as nursery:
            for first in range(0, len(digests), DIGESTS_PER_QUERY):
                payload = b"".join(digests[first : first + DIGESTS_PER_QUERY])
                nursery.start_soon(self._query, payload, acked, responses)
        peers = self._counted_peers()
        self._rounds_left = {peer: self._rounds_left.get(peer, SILENT_ROUNDS) for peer in peers}
        for peer in peers:
            if peer in responses:
                self._rounds_left[peer] = SILENT_ROUNDS_AFTER_RESPONSE
            elif peer in acked:
                self._rounds_left[peer] -= 1
        return {
            peer: frozenset(names[digest] for digest in responses.get(peer, ()) if digest in names)
            for peer in peers
            if self._rounds_left[peer] > 0
        }

    def _is_joining(self) -> bool:
        agent = self._agent
        has_seeds = bool(agent.config.start_join or agent.config.retry_join)
        is_alone = len(agent.driver.node.members()) == 1
        return has_seeds and is_alone and agent.driver.now() - self._started_at < RESTART_TIME

    def _counted_peers(self) -> list[str]:
        own, *others = self._agent.driver.node.notable_members()
        since = self._agent.driver.now() - RESTART_TIME
        live = (each for each in others if each.status is MemberStatus.ALIVE or each.changed_at > since)
        return [member.name for member in live if is_peer(own, member)]

    async def _query(self, payload: bytes, acked: set[str], responses: dict[str, set[bytes]]) -> None:
        """Send one question, and add the results to `acked` and `responses`."""
        awaited = set(peer_balancers(self._agent))
        if not awaited:
            return

        def take(reply: QueryAcked | QueryAnswered) -> bool:
            if isinstance(reply, QueryAcked):
                acked.add(reply.origin)
            else:
                responses.setdefault(reply.origin, set()).update(_split(reply.payload))
                awaited.discard(reply.origin)
            return not awaited

        request = replace(peer_query(self._agent, QUESTION, payload, QUESTION_TIMEOUT), wants_acks=True)
        with suppress(LocalProtocolError):  # too many queries are running; the next round asks again
            await self._agent.queries.ask_until(request, take)


async def announce_acme(agent: Agent) -> None:
    """Tell the peers that this load balancer now answers their challenges, so that they retry at once."""
    confirmed: set[str] = set()
    for _ in range(MAX_ANNOUNCEMENTS):
        peers = tuple(peer for peer in peer_balancers(agent) if peer not in confirmed)
        if not peers:
            return
        request = peer_query(agent, ANNOUNCEMENT, b"")
        if confirmed:  # each retry uses up a part of the authority's limits
            request = replace(request, nodes=peers)
        with suppress(LocalProtocolError):  # the peers still retry after their backoff
            confirmed.update(each.origin for each in await agent.queries.collect(request, len(peers)))


async def answer_peers(
    agent: Agent, trusted_names: Callable[[], Iterable[str]], on_announcement: Callable[[], None]
) -> None:
    """Respond to questions and announcements until cancelled."""

    def respond(query: IncomingQuery) -> None:
        if query.name == QUESTION and query.source_node != agent.name:
            served = set(map(_digest, trusted_names()))
            response = b"".join(digest for digest in _split(query.payload) if digest in served)
        elif query.name == ANNOUNCEMENT and query.source_node in peer_balancers(agent):
            on_announcement()
            response = b""
        else:
            return
        with suppress(LocalProtocolError):  # the query has expired; its sender asks again
            agent.queries.respond(query, response)

    with listening(agent.queries.respondents, respond):
        await trio.sleep_forever()


def _digest(name: str) -> bytes:
    return hashlib.sha256(name.encode()).digest()[:DIGEST_BYTES]


def _split(payload: bytes) -> list[bytes]:
    return [payload[first : first + DIGEST_BYTES] for first in range(0, len(payload), DIGEST_BYTES)]
