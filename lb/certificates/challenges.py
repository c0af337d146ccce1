"""Makes every load balancer answer the HTTP-01 challenges of every load balancer's orders.

The authority may connect to any load balancer. The load balancer that orders therefore sends the response,
which is not secret, to the others in a query. Each of them adds the response to a map in its HAProxy, and
then replies. HAProxy answers from that map without a reload, and keeps answering if gossip-lb exits.
"""

import re
from contextlib import suppress
from pathlib import Path

import trio

from gossip.agent.agent import Agent
from gossip.errors import ConfigError, GossipError, LocalProtocolError, os_reason
from gossip.serf.queries import IncomingQuery
from gossip.serving.listening import listening
from gossip.system.atomic_file import replace_file
from gossip.system.safe_read import read_or_empty
from lb.certificates.automatic.orders import ChallengeError
from lb.certificates.worker import Worker
from lb.peer_group import peer_balancers, peer_query

QUERY = "lb-challenge"
CHALLENGE_MAP_NAME = ".lb.acme-challenges"
MAX_CHALLENGES = 200
"""Entries of the map, and queries that wait. The oldest entry is deleted. An old entry proves nothing."""
PEER_TIMEOUT = 10.0
"""Seconds for which a validation waits for the other load balancers. One of them may be dead."""
READY_TIMEOUT = 10.0
"""Seconds for which HAProxy may take to load a configuration that has the map."""
POLL_INTERVAL = 0.2
_KEY_AUTHORIZATION = re.compile(r"[A-Za-z0-9_-]{22,200}\.[A-Za-z0-9_-]{43}")


def create_map(path: Path) -> None:
    """Create an empty map if `path` is missing, because HAProxy needs it to start. This function blocks."""
    try:
        path.touch(mode=0o600)
    except OSError as error:
        raise ConfigError(f"cannot create {path}: {os_reason(error)}") from None


class ChallengeMap:
    """The responses by token, in the running worker and in the file `path`, which the next worker loads."""

    def __init__(self, path: Path, worker: Worker) -> None:
        self._path = path
        self._worker = worker
        self._lock = trio.Lock()

    async def require_ready(self) -> None:
        """Wait until the worker has the map. Raise `ChallengeError` if that takes too long."""
        await self._ask(f"get map {self._path} none", expected="type=")

    async def add(self, key_authorization: str) -> None:
        """Make HAProxy respond with `key_authorization` to its token. Raise `ChallengeError` on failure."""
        if not _KEY_AUTHORIZATION.fullmatch(key_authorization):
            raise ChallengeError(f"the challenge {key_authorization!a:.80} is invalid")
        token = _token_of(key_authorization)
        await self.require_ready()
        async with self._lock:
            evicted = await trio.to_thread.run_sync(self._append, key_authorization)
        await self._worker.wait_until_idle()  # a reload in progress may have read the previous file
        if "found=no" in await self._ask(f"get map {self._path} {token}", expected="type="):
            await self._ask(f"add map {self._path} {token} {key_authorization}", expected="")
        for each in evicted:
            with suppress(GossipError):
                await self._worker.ask(f"del map {self._path} {_token_of(each)}")

    def _append(self, key_authorization: str) -> list[str]:
        """Add an entry to the file, and return the entries that no longer fit."""
        entries = _KEY_AUTHORIZATION.findall(read_or_empty(self._path).decode(errors="replace"))
        entries = list(dict.fromkeys((*entries, key_authorization)))
        content = "".join(f"{_token_of(each)} {each}\n" for each in entries[-MAX_CHALLENGES:])
        with suppress(OSError):  # with a full disk, the running worker still answers for the other balancers
            replace_file(self._path, content.encode(), prefix=".lb.new.", durable=True)
        return entries[:-MAX_CHALLENGES]

    async def _ask(self, command: str, expected: str) -> str:
        """Repeat `command` until its response begins with `expected`, or is empty if `expected` is empty."""
        problem = "haproxy does not respond"
        with trio.move_on_after(READY_TIMEOUT):
            while True:
                try:
                    response = (await self._worker.ask(command)).strip()
                except GossipError as error:
                    problem = str(error)
                else:
                    if response.startswith(expected) and bool(response) == bool(expected):
                        return response
                    problem = "haproxy has not loaded the configuration that answers challenges"
                await trio.sleep(POLL_INTERVAL)
        raise ChallengeError(problem)


class SharedChallenges:
    """Exchanges challenges with the other load balancers."""

    def __init__(self, agent: Agent, challenge_map: ChallengeMap) -> None:
        self._agent = agent
        self._map = challenge_map
        self._pending_queries = 0

    async def require_ready(self) -> None:
        """Wait until this load balancer can answer challenges. Raise `ChallengeError` on a timeout."""
        await self._map.require_ready()

    async def publish(self, key_authorization: str) -> None:
        """Return when all live load balancers answer the challenge, or after `PEER_TIMEOUT`.

        Raises:
            ChallengeError: this load balancer cannot answer the challenge.
        """
        await self._map.add(key_authorization)
        confirmed: set[str] = set()
        with trio.move_on_after(PEER_TIMEOUT):
            while not confirmed.issuperset(peers := peer_balancers(self._agent)):
                request = peer_query(self._agent, QUERY, key_authorization.encode())
                try:
                    confirmed |= {
                        each.origin for each in await self._agent.queries.collect(request, len(peers))
                    }
                except LocalProtocolError:  # too many queries are running
                    await trio.sleep(POLL_INTERVAL)

    async def run(self) -> None:
        """Add the challenges of the other load balancers to the map, until cancelled."""
        async with trio.open_nursery() as nursery:

            def receive(query: IncomingQuery) -> None:
                if query.name != QUERY or self._pending_queries >= MAX_CHALLENGES:
                    return
                if query.source_node in peer_balancers(self._agent):
                    self._pending_queries += 1
                    nursery.start_soon(self._respond, query)

            with listening(self._agent.queries.respondents, receive):
                await trio.sleep_forever()

    async def _respond(self, query: IncomingQuery) -> None:
        try:
            with suppress(ChallengeError, LocalProtocolError):  # the sender repeats its query
                await self._map.add(query.payload.decode(errors="replace"))
                self._agent.queries.respond(query, b"")
        finally:
            self._pending_queries -= 1


def _token_of(key_authorization: str) -> str:
    return key_authorization.partition(".")[0]
