"""Compares this balancer's server list with those of the other balancers, and reports which have drifted.

When a balancer's servers change, it sends the digest of its server list to the other balancers in one query.
Each of them responds with its own digest. A balancer that receives a digest equal to its own need not send a
query itself, so a change usually costs one query in total.

The digest is not published as a tag. Each balancer would gossip that tag to all members, the tag would be
part of every push/pull, and each change would run the ``member-update`` handlers of every agent.
"""

from __future__ import annotations

import logging
import re
from contextlib import contextmanager, suppress
from random import uniform
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec import Struct

from gossip.errors import LocalProtocolError
from gossip.serf.queries import QueryRequest
from gossip.settings.duration import Seconds
from lb.drift.digests import ServerDigests, servers_digest
from lb.offload import offload, servers_in
from lb.operator_drain.replication import QUERY_TIMEOUT, ROLE

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from gossip.agent.agent import Agent
    from gossip.serf.queries import IncomingQuery

log = logging.getLogger("lb")

QUERY = "lb-servers"
SPLAY = 2.0
"""Maximum random delay in seconds before a query, so that usually only one balancer sends it."""
REMEDY = "compare 'gossip-lb status' at both"


class DigestMessage(Struct, frozen=True, array_like=True):
    """The payload of a query or response: the role of a balancer's servers, and the digest of their list."""

    role: bytes
    digest: bytes


class DriftMonitor:
    """Compares the local server list with those of the balancers that `peers` returns.

    `role` is the ``role`` tag that makes a member a server. Balancers that use another role are ignored.
    """

    def __init__(
        self,
        agent: Agent,
        peers: Callable[[], Collection[str]],
        role: str,
        backends: Callable[[], Sequence[str]],
        patience: float,
    ) -> None:
        self._agent = agent
        self._peers = peers
        self._role = role.encode("utf-8", "surrogateescape")
        self._backends = backends
        self._digests = ServerDigests(patience)
        self._content: bytes | None = None
        self._digested: bytes | None = None  # the configuration that the local digest describes
        self._told: frozenset[str] = frozenset()  # the balancers whose drift has been logged
        self._wake = trio.Event()

    @property
    def drifted(self) -> dict[str, float]:
        """The balancers that have drifted, and since when (Trio's time)."""
        self._digests.retain(self._peers())
        return self._digests.drifted

    def note(self, content: bytes) -> None:
        """Record that HAProxy now runs the configuration `content`."""
        if content != self._content:
            self._content = content
            self._wake.set()

    async def run(self) -> None:
        """Respond to queries, and query the other balancers when a comparison is due, until cancelled."""
        with self._listening():
            while True:
                self._wake = trio.Event()
                await self._update_digest()
                self._report()
                with trio.move_on_at(self._digests.ask_at + uniform(0, SPLAY)) as waiting:
                    await self._wake.wait()
                if waiting.cancelled_caught:
                    await self._ask()

    async def _update_digest(self) -> None:
        if (content := self._content) is not None and content is not self._digested:
            digest = await offload(servers_in(content), servers_digest, content, self._backends())
            self._digests.set_local(digest, trio.current_time())
            self._digested = content

    @contextmanager
    def _listening(self) -> Iterator[None]:
        respondents = self._agent.queries.respondents
        respondents.append(self._answer)
        try:
            yield
        finally:
            respondents.remove(self._answer)

    async def _ask(self) -> None:
        ours, peers = self._digests.ours, self._peers()
        self._digests.mark_queried(trio.current_time())
        if ours is None or not peers:
            return
        role = re.escape(self._agent.members()[0].tags[ROLE])
        payload = msgspec.msgpack.encode(DigestMessage(self._role, ours))
        request = QueryRequest(
            name=QUERY, payload=payload, tags={ROLE: f"^{role}$"}, wants_acks=False, timeout=QUERY_TIMEOUT
        )
        try:
            answers = await self._agent.queries.collect(request, len(peers))
        except LocalProtocolError as error:
            log.warning("cannot ask the other balancers for their servers", extra={"reason": str(error)})
            return
        for answer in answers:
            self._record_peer(answer.origin, answer.payload)

    def _answer(self, query: IncomingQuery) -> None:
        if query.name != QUERY or query.source_node == self._agent.name:
            return
        if self._record_peer(query.source_node, query.payload) and self._digests.ours is not None:
            message = DigestMessage(self._role, self._digests.ours)
            with suppress(LocalProtocolError):  # the query has expired; its sender queries again
                self._agent.queries.respond(query, msgspec.msgpack.encode(message))

    def _record_peer(self, name: str, payload: bytes) -> bool:
        """Record the digest that balancer `name` sent. Return False if the message is ignored."""
        try:
            message = msgspec.msgpack.decode(payload, type=DigestMessage)
        except (msgspec.MsgspecError, ValueError, RecursionError):
            return False  # the sender is not gossip-lb
        if message.role != self._role or name not in self._peers():
            return False
        now = trio.current_time()
        self._digests.set_peer(name, message.digest, now)
        if message.digest == self._digests.ours:
            self._digests.mark_sent(now)
        self._wake.set()
        return True

    def _report(self) -> None:
        drifted, now = self.drifted, trio.current_time()
        for name in drifted.keys() - self._told:
            extra = {"event": "lb.drift", "member": name, "for": Seconds(now - drifted[name]), "do": REMEDY}
            log.warning("another balancer has other servers", extra=extra)
        for name in self._told - drifted.keys():
            log.info("the other balancer differs no longer", extra={"event": "lb.drift", "member": name})
        self._told = frozenset(drifted)
