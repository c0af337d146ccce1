"""Replicates operator drains to all load balancers in the cluster.

The other balancers (*peers*) are the members with the same ``role`` tag as this one. A new drain record is
sent to all peers in one query, and each peer responds. When a peer joins, it is sent all records. A peer
that misses a quick restart sees no join and sends nothing. So on startup, a balancer requests each peer's
records with an empty message.

After ``gossip-lb drain`` or ``undrain``, a second query asks each balancer for the state of the affected
servers in its HAProxy. The response to the first query cannot carry that state, because the last release
requires that response to be exactly ``done``.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress

import msgspec
import trio
from msgspec import Struct

from gossip.agent.agent import Agent
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.effects import Effect, MemberJoined, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.queries import IncomingQuery, QueryRequest
from gossip.serving.listening import listening
from lb.controller import Controller
from lb.peer_group import QUERY_TIMEOUT, is_peer, peer_balancers, peer_query
from lb.peers.drain_store import DrainRecord, DrainStore, FullError, decode_records
from lb.state_files.directory import SwapError
from lb.status.command_results import SEE_STATUS, CommandOutcome
from lb.status.outcome import SETTLE_TIMEOUT, Outcomes

log = logging.getLogger("lb")

QUERY = "lb-word"
OUTCOME_QUERY = "lb-outcome"
MAX_ATTEMPTS = 3
"""Attempts to send a message to a peer. A message may be lost."""
RECORDS_PER_QUERY = 3
"""Even with the longest member names, this many records fill only half of a query."""
DONE, REFUSED = b"done", b"refused"
MAX_OUTCOME_QUERIES = 32
"""Maximum number of outcome queries that are handled concurrently.

Queries beyond this limit are dropped, and their senders report the outcome as unknown.
"""


class Delivery(Struct, frozen=True):
    """The result of sending a drain or undrain: which balancers accepted it, did not respond, or rejected it.

    `accepted` starts with the local balancer.
    """

    accepted: list[str]
    silent: list[str]
    rejected: list[str]


class DrainReplication:
    """Keeps `drains` in sync with the other balancers, and passes every change to `controller`."""

    def __init__(self, agent: Agent, drains: DrainStore, controller: Controller, outcomes: Outcomes) -> None:
        self._agent = agent
        self._drains = drains
        self._controller = controller
        self._outcomes = outcomes
        self._outcome_asked, self._outcome_queries = trio.open_memory_channel["IncomingQuery"](0)
        self._peers_to_sync: set[str] = set()
        self._requested_from: set[str] = set()  # peers whose records have been requested
        self._wake = trio.Event()
        self._save = trio.Event()

    def peers(self, status: MemberStatus = MemberStatus.ALIVE) -> list[str]:
        """Return the other balancers that have `status`."""
        return peer_balancers(self._agent, status)

    def knows(self, member: str) -> bool:
        """Return whether `member` is in the cluster or has been drained before."""
        return self._agent.driver.node.member(member) is not None or self._drains.is_known(member)

    async def publish(self, record: DrainRecord) -> Delivery:
        """Apply a drain or undrain locally, and send it to all other balancers.

        Raises:
            FullError: the store is full. Nothing has changed.
            SwapError: the record cannot be saved. It applies only to this balancer, until a restart.
            LocalProtocolError: the query cannot be sent now. The record applies to this balancer.
        """
        self._merge((record,), self._agent.name)
        await trio.to_thread.run_sync(self._drains.save, self._drains.records)
        peers, me = self.peers(), self._agent.name
        responses = await self._query_peers(peers, QUERY, msgspec.msgpack.encode((record,)), QUERY_TIMEOUT)
        unresponsive = [peer for peer in peers if peer not in responses]
        # Resend now. A peer that only missed the message will not rejoin, so nothing else triggers a resend.
        self._peers_to_sync.update(unresponsive)
        self._wake.set()
        return Delivery(
            [me, *(peer for peer in peers if responses.get(peer) == DONE)],
            unresponsive,
            [peer for peer in peers if responses.get(peer, DONE) != DONE],
        )

    async def outcomes(self, record: DrainRecord, balancers: Sequence[str]) -> dict[str, CommandOutcome]:
        """Return what HAProxy does with the member's servers at each of `balancers`."""
        me = self._agent.name
        unknown = CommandOutcome(unknown=f"it accepted the command but sent no result; {SEE_STATUS}")
        found = dict.fromkeys(balancers, unknown)

        async def read_own() -> None:
            found[me] = await self._outcomes.of_member(record.member)

        peers = [name for name in balancers if name != me]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_own)
            with suppress(LocalProtocolError):
                responses = await self._query_peers(
                    peers, OUTCOME_QUERY, record.name, SETTLE_TIMEOUT + QUERY_TIMEOUT
                )
                found.update(
                    {peer: CommandOutcome.decode(responses[peer]) for peer in peers if peer in responses}
                )
        return found

    async def _query_peers(
        self, peers: Sequence[str], name: str, payload: bytes, seconds: float
    ) -> dict[str, bytes]:
        """Query all balancers; return the responses when all `peers` have responded, or after `seconds`.

        Raises:
            LocalProtocolError: the query cannot be sent now.
        """
        if not peers:
            return {}
        request = peer_query(self._agent, name, payload, seconds)
        responses: dict[str, bytes] = {}

        def take(reply: Effect) -> bool:
            if isinstance(reply, QueryAnswered):
                responses[reply.origin] = reply.payload
            return responses.keys() >= set(peers)

        await self._agent.queries.ask_until(request, take)
        return responses

    async def run(self) -> None:
        """Handle queries from peers, and send all records to peers that join, until cancelled."""
        driver, queries = self._agent.driver, self._agent.queries
        with listening(driver.observers, self._observe), listening(queries.respondents, self._handle_query):
            self._peers_to_sync.update(self.peers())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._save_changes)
                for _ in range(MAX_OUTCOME_QUERIES):
                    nursery.start_soon(self._report_outcomes)
                while True:
                    while self._peers_to_sync:
                        await self._send_all_records(self._peers_to_sync.pop())
                    self._wake = trio.Event()
                    await self._wake.wait()

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        for effect in effects:
            if not isinstance(effect, MemberJoined):
                continue
            own = self._agent.driver.node.member(self._agent.name)
            if own is not None and is_peer(own, effect.member):
                self._peers_to_sync.add(effect.member.name)
                self._wake.set()

    def _handle_query(self, query: IncomingQuery) -> None:
        if query.name == OUTCOME_QUERY and query.source_node != self._agent.name:
            with suppress(trio.WouldBlock):  # all `MAX_OUTCOME_QUERIES` tasks are busy
                self._outcome_asked.send_nowait(query)
        if query.name != QUERY:
            return
        try:
            records = decode_records(query.payload)
            self._merge(records, query.source_node)
            if not records and query.source_node in self.peers():
                self._peers_to_sync.add(query.source_node)
                self._wake.set()
            response = DONE
        except (RemoteProtocolError, FullError) as error:
            log.warning("drain refused", extra={"asked_by": query.source_node, "reason": str(error)})
            response = REFUSED
        with suppress(LocalProtocolError):  # too late: the sender has already reported a timeout
            self._agent.queries.respond(query, response)

    async def _report_outcomes(self) -> None:
        """Answer the other balancers' queries about outcomes until cancelled."""
        async for query in self._outcome_queries:
            outcome = await self._outcomes.of_member(query.payload.decode("utf-8", "surrogateescape"))
            with suppress(LocalProtocolError):  # too late: the sender reports the outcome as unknown
                self._agent.queries.respond(query, outcome.encode())

    def _merge(self, records: Sequence[DrainRecord], origin: str) -> None:
        before = self._drains.records
        try:
            self._drains.merge(records)
        finally:  # the records that fit take effect even if others did not fit
            if self._drains.records != before:
                drained = ",".join(self._drains.members)
                log.warning(
                    "servers drained by a person",
                    extra={"event": "lb.command", "said_at": origin, "members": drained},
                )
                self._controller.drain(self._drains.members)
                self._save.set()

    async def _save_changes(self) -> None:
        """Save the drain records after each change."""
        while True:
            await self._save.wait()
            self._save = trio.Event()
            try:
                await trio.to_thread.run_sync(self._drains.save, self._drains.records)
            except SwapError as error:
                log.warning("cannot keep the drained servers", extra={"reason": str(error)})

    async def _send_all_records(self, peer: str) -> None:
        records = self._drains.records
        messages = [
            records[first : first + RECORDS_PER_QUERY] for first in range(0, len(records), RECORDS_PER_QUERY)
        ]
        if peer not in self._requested_from:
            self._requested_from.add(peer)
            messages.append(())
        for message in messages:
            payload = msgspec.msgpack.encode(message)
            request = QueryRequest(
                name=QUERY, payload=payload, nodes=(peer,), wants_acks=False, timeout=QUERY_TIMEOUT
            )
            try:
                for _ in range(MAX_ATTEMPTS):
                    if await self._agent.queries.collect(request, 1):
                        break
                else:
                    if message:
                        extra = {"member": peer, "reason": f"no response to {MAX_ATTEMPTS} attempts"}
                        log.warning("cannot tell a balancer the drains", extra=extra)
            except LocalProtocolError as error:
                log.warning("cannot tell a balancer the drains", extra={"member": peer, "reason": str(error)})
                return
