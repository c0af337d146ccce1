"""Resolves a name conflict between two agents by a vote (Serf `serf.go`, handleNodeConflict).

An agent that sees its own name at another address asks all members which address they have for the name.
Unless a majority of the responses give its own address, the agent stops. It does not leave first, because
that would mark the other agent as left. If no member responds and both agents run gossip rather than Serf,
the agent that started later stops.
"""

import logging
from collections.abc import Sequence

import trio

from gossip.agent.agent import Agent
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.effects import Effect
from gossip.serf.queries import QueryRequest
from gossip.serf.query_exchange import CONFLICT_QUERY
from gossip.swim.effects import NameConflict
from gossip.wire.address import Address, unpack_address
from gossip.wire.query_codec import decode_conflict_response

log = logging.getLogger("gossip.agent")


class NameConflictVote:
    """Starts a vote when another agent uses this agent's name. Only one vote runs at a time."""

    def __init__(self, agent: Agent, nursery: trio.Nursery) -> None:
        self._agent = agent
        self._nursery = nursery
        self._is_voting = False

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Process a batch of the node's effects."""
        for effect in effects:
            if not isinstance(effect, NameConflict) or effect.name != self._agent.driver.node.name:
                continue
            if not self._is_voting and not self._agent.is_leaving:
                self._is_voting = True
                self._nursery.start_soon(self._vote, effect)

    async def _vote(self, conflict: NameConflict) -> None:
        driver = self._agent.driver
        name, mine = driver.node.name, driver.node.members()[0].address
        request = QueryRequest(name=CONFLICT_QUERY, payload=name.encode("utf-8", "surrogateescape"))
        try:
            answers = await self._agent.queries.collect(request, driver.node.count_alive() - 1)
        except LocalProtocolError as error:
            log.warning("cannot put a name conflict to the vote", extra={"reason": str(error)})
            return
        finally:
            self._is_voting = False
        known = [address for answer in answers if (address := _address(answer.payload)) is not None]
        ours = known.count(mine)
        extra = {
            "member": name,
            "address": mine,
            "other": conflict.theirs,
            "votes": len(known),
            "for_us": ours,
        }
        is_won = ours > len(known) // 2 if known else not conflict.is_older
        if is_won:
            log.warning("name conflict won: keeping the name", extra=extra)
            return
        if self._agent.rename is None:
            log.error("name conflict lost: stopping; give this agent a unique name", extra=extra)
        else:
            extra["new_name"] = self._agent.rename()
            log.warning("name conflict lost: restarting under a new name", extra=extra)
        self._agent.abort(f"the member at {conflict.theirs} has the same name: choose a unique node_name")


def _address(payload: bytes) -> Address | None:
    """Return the address in a vote; None if it cannot be read or has no address."""
    try:
        addr, port = decode_conflict_response(payload)
        return unpack_address(addr, port) if addr else None
    except RemoteProtocolError:
        return None
