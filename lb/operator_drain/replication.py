"""Tells all balancers of the cluster which servers a person has drained.

A balancer is a member with the same ``role`` as this one. A new word goes to all of them as one query, which
each answers. One that comes (back) asks each of the others once, by a message without words: they may not
have noticed that it was away.

After a command, a second query asks each balancer what its HAProxy now does with the member's servers. It is
a separate query because released versions accept only the exact response ``done`` to the first.
"""

from __future__ import annotations

import logging
import re
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec import Struct

from gossip.errors import LocalProtocolError
from gossip.serf.effects import MemberJoined, QueryAnswered, QueryFinished
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from lb.haproxy.files.directory import SwapError
from lb.operator_drain.store import DrainRecord, DrainStore, FullError, read_words
from lb.state_files import DamagedError
from lb.status.outcome import SEE_STATUS, SETTLE_TIMEOUT, CommandOutcome

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from gossip.agent.agent import Agent
    from gossip.serf.effects import Effect
    from gossip.serf.members import SerfMember
    from gossip.serf.queries import IncomingQuery
    from lb.controller import Controller
    from lb.status.outcome import Outcomes

log = logging.getLogger("lb")

QUERY = "lb-word"
OUTCOME_QUERY = "lb-outcome"
ROLE = "role"
PATIENCE = 3.0
"""Seconds that the others have to answer."""
TRIES = 3
"""How often a balancer that does not answer is told: it may be an earlier version, or a message was lost."""
WORDS_PER_QUERY = 3
"""With the longest names, they fit into half of a query."""
DONE, REFUSED = b"done", b"refused"
MAX_OUTCOME_QUERIES = 32
"""Queries about outcomes that are answered at the same time; the sender of another reports "unknown"."""


class Delivery(Struct, frozen=True):
    """The balancers that accepted a drain or undrain, this one first, and the alive ones that did not."""

    accepted: list[str]
    silent: list[str]
    rejected: list[str]


class DrainReplication:
    """Keeps `drains` in step with the other balancers, and `controller` in step with `drains`."""

    def __init__(self, agent: Agent, drains: DrainStore, controller: Controller, outcomes: Outcomes) -> None:
        self._agent = agent
        self._drains = drains
        self._controller = controller
        self._outcomes = outcomes
        self._outcome_asked, self._outcome_queries = trio.open_memory_channel["IncomingQuery"](0)
        self._newcomers: set[str] = set()
        self._asked: set[str] = set()  # balancers that were asked for their words
        self._wake = trio.Event()
        self._save = trio.Event()

    def peers(self) -> list[str]:
        """Return the other balancers that are alive."""
        return [member.name for member in self._agent.members()[1:] if self._is_peer(member)]

    def knows(self, member: str) -> bool:
        """Return whether `member` is in the cluster or has been drained before."""
        return self._agent.driver.node.member(member) is not None or self._drains.is_known(member)

    def failed_peers(self) -> list[str]:
        """Return the other balancers that have failed; their HAProxy may still be serving."""
        members = self._agent.members()[1:]
        return [member.name for member in members if self._is_peer(member, MemberStatus.FAILED)]

    async def tell(self, word: DrainRecord) -> Delivery:
        """Apply a drain or undrain here, and send it to all other balancers.

        Raises:
            FullError: there is no room for it; nothing has changed.
            SwapError: it counts only here, and until a restart.
            LocalProtocolError: the others cannot be asked now; it counts here.
        """
        self._take((word,), self._agent.name)
        await trio.to_thread.run_sync(self._drains.save, self._drains.words)
        peers, me = self.peers(), self._agent.name
        responses = await self._ask(peers, QUERY, msgspec.msgpack.encode((word,)), PATIENCE)
        silent = [peer for peer in peers if peer not in responses]
        self._newcomers.update(silent)  # if only the message was lost, no join will prompt a repetition
        self._wake.set()
        return Delivery(
            [me, *(peer for peer in peers if responses.get(peer) == DONE)],
            silent,
            [peer for peer in peers if responses.get(peer, DONE) != DONE],
        )

    async def outcomes(self, word: DrainRecord, balancers: Sequence[str]) -> dict[str, CommandOutcome]:
        """Return what HAProxy does with the member's servers at each of `balancers`."""
        me = self._agent.name
        unknown = CommandOutcome(
            unknown=f"it accepted the command but sent no result, as older versions do; {SEE_STATUS}"
        )
        found = dict.fromkeys(balancers, unknown)

        async def read_own() -> None:
            found[me] = await self._outcomes.of_member(word.member)

        peers = [name for name in balancers if name != me]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_own)
            with suppress(LocalProtocolError):
                responses = await self._ask(peers, OUTCOME_QUERY, word.name, SETTLE_TIMEOUT + PATIENCE)
                found.update(
                    {peer: CommandOutcome.decode(responses[peer]) for peer in peers if peer in responses}
                )
        return found

    async def _ask(self, peers: Sequence[str], name: str, payload: bytes, seconds: float) -> dict[str, bytes]:
        """Query all balancers; return the responses when all `peers` have responded, or after `seconds`.

        Raises:
            LocalProtocolError: the query cannot be sent now.
        """
        if not peers:
            return {}
        role = re.escape(self._agent.members()[0].tags[ROLE])
        request = QueryRequest(
            name=name, payload=payload, tags={ROLE: f"^{role}$"}, wants_acks=False, timeout=seconds
        )
        responses: dict[str, bytes] = {}
        done = trio.Event()

        def listen(effect: Effect) -> None:
            if isinstance(effect, QueryAnswered):
                responses[effect.origin] = effect.payload
            if isinstance(effect, QueryFinished) or responses.keys() >= set(peers):
                done.set()

        token = self._agent.queries.ask(request, listen)
        try:
            await done.wait()
        finally:
            self._agent.queries.forget(token)
        return responses

    async def run(self) -> None:
        """Listen, and tell newcomers, until cancelled."""
        with self._listening():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep)
                for _ in range(MAX_OUTCOME_QUERIES):
                    nursery.start_soon(self._report_outcomes)
                while True:
                    while self._newcomers:
                        await self._tell_all(self._newcomers.pop())
                    self._wake = trio.Event()
                    await self._wake.wait()

    @contextmanager
    def _listening(self) -> Iterator[None]:
        driver, queries = self._agent.driver, self._agent.queries
        driver.observers.append(self._observe)
        queries.respondents.append(self._answer)
        self._newcomers.update(self.peers())
        try:
            yield
        finally:
            driver.observers.remove(self._observe)
            queries.respondents.remove(self._answer)

    def _is_peer(self, member: SerfMember, status: MemberStatus = MemberStatus.ALIVE) -> bool:
        role = self._agent.members()[0].tags.get(ROLE)
        return role is not None and member.tags.get(ROLE) == role and member.status is status

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        for effect in effects:
            if isinstance(effect, MemberJoined) and self._is_peer(effect.member):
                self._newcomers.add(effect.member.name)
                self._wake.set()

    def _answer(self, query: IncomingQuery) -> None:
        if query.name == OUTCOME_QUERY and query.source_node != self._agent.name:
            with suppress(trio.WouldBlock):  # all `MAX_OUTCOME_QUERIES` tasks are busy
                self._outcome_asked.send_nowait(query)
        if query.name != QUERY:
            return
        try:
            words = read_words(query.payload)
            self._take(words, query.source_node)
            if not words and query.source_node in self.peers():
                self._newcomers.add(query.source_node)
                self._wake.set()
            answer = DONE
        except (DamagedError, FullError) as error:
            log.warning("drain refused", extra={"asked_by": query.source_node, "reason": str(error)})
            answer = REFUSED
        with suppress(LocalProtocolError):  # too late: the person has been told that we are silent
            self._agent.queries.respond(query, answer)

    async def _report_outcomes(self) -> None:
        """Answer the other balancers' queries about outcomes until cancelled."""
        async for query in self._outcome_queries:
            outcome = await self._outcomes.of_member(query.payload.decode("utf-8", "surrogateescape"))
            with suppress(LocalProtocolError):  # too late: the sender reports the outcome as unknown
                self._agent.queries.respond(query, outcome.encode())

    def _take(self, words: Sequence[DrainRecord], said_at: str) -> None:
        before = self._drains.words
        try:
            self._drains.merge(words)
        finally:  # the records that had room count even if others had none
            if self._drains.words != before:
                drained = ",".join(self._drains.members)
                log.warning(
                    "servers drained by a person",
                    extra={"event": "lb.command", "said_at": said_at, "members": drained},
                )
                self._controller.drain(self._drains.members)
                self._save.set()

    async def _keep(self) -> None:
        """Write the drains to the disk after each change."""
        while True:
            await self._save.wait()
            self._save = trio.Event()
            try:
                await trio.to_thread.run_sync(self._drains.save, self._drains.words)
            except SwapError as error:
                log.warning("cannot keep the drained servers", extra={"reason": str(error)})

    async def _tell_all(self, peer: str) -> None:
        words = self._drains.words
        messages = [words[first : first + WORDS_PER_QUERY] for first in range(0, len(words), WORDS_PER_QUERY)]
        if peer not in self._asked:
            self._asked.add(peer)
            messages.append(())
        for message in messages:
            payload = msgspec.msgpack.encode(message)
            request = QueryRequest(
                name=QUERY, payload=payload, nodes=(peer,), wants_acks=False, timeout=PATIENCE
            )
            try:
                for _ in range(TRIES):
                    if await self._agent.queries.collect(request, 1):
                        break
                else:
                    if message:
                        extra = {"member": peer, "reason": f"no response to {TRIES} attempts"}
                        log.warning("cannot tell a balancer the drains", extra=extra)
            except LocalProtocolError as error:
                log.warning("cannot tell a balancer the drains", extra={"member": peer, "reason": str(error)})
                return
