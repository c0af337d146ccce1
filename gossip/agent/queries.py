"""Routes queries and their responses between the node and the agent's components.

The router is a driver observer. Each outgoing query is identified by a token, and its responses go to the
listener for that token. Incoming user queries go to all respondents, such as event handlers and IPC streams.
Internal queries go to the agent's built-in respondents, such as the key handler.
"""

from collections.abc import Callable, Sequence

import trio

from gossip.agent.node.driver import Driver
from gossip.serf.effects import Effect, QueryAcked, QueryAnswered, QueryFinished, QueryReceived
from gossip.serf.queries import IncomingQuery, QueryRequest

Listener = Callable[[QueryAcked | QueryAnswered | QueryFinished], None]
Respondent = Callable[[IncomingQuery], None]


class QueryRouter:
    """Sends queries, and dispatches responses and incoming queries."""

    def __init__(self, driver: Driver) -> None:
        self.respondents: list[Respondent] = []  # for queries from users
        self.internal_respondents: list[Respondent] = []  # for queries whose names begin with ``_serf_``
        self._driver = driver
        self._listeners: dict[int, Listener] = {}
        self._early: list[QueryAcked | QueryAnswered] | None = None  # local responses during `ask`

    def ask(self, request: QueryRequest, listener: Listener, names: Sequence[str] = ()) -> int:
        """Send a query and return its token. `listener` gets every ack and response, then `QueryFinished`.

        The members in `names` also get the query directly, because gossip sometimes misses a member.

        Raises:
            LocalProtocolError: the query is too long, or too many queries are running.
        """
        early: list[QueryAcked | QueryAnswered] = []
        self._early = early
        try:
            token = self._driver.apply(lambda node, now: node.query(request, now, names))
        finally:
            self._early = None
        self._listeners[token] = listener
        for effect in early:
            listener(effect)
        return token

    def forget(self, token: int) -> None:
        """Stop delivering the responses to a query."""
        self._listeners.pop(token, None)

    def respond(self, query: IncomingQuery, payload: bytes) -> None:
        """Respond to a query.

        Raises:
            LocalProtocolError: the query already has a response, its deadline has passed, or the response is
                too long.
        """
        self._driver.apply(lambda node, now: node.respond(query, payload, now))

    async def collect(self, request: QueryRequest, most: int) -> list[QueryAnswered]:
        """Send a query, and return its responses once `most` have arrived or the query has finished.

        Raises:
            LocalProtocolError: the query is too long, or too many queries are running.
        """
        responses: list[QueryAnswered] = []

        def take(reply: QueryAcked | QueryAnswered) -> bool:
            if isinstance(reply, QueryAnswered):
                responses.append(reply)
            return len(responses) >= most

        await self.ask_until(request, take)
        return responses

    async def ask_until(
        self,
        request: QueryRequest,
        take: Callable[[QueryAcked | QueryAnswered], bool],
        names: Sequence[str] = (),
    ) -> None:
        """Like `ask`, but wait until `take` returns True for an ack or a response, or the query finishes."""
        done = trio.Event()

        def listen(effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
            if isinstance(effect, QueryFinished) or take(effect):
                done.set()

        token = self.ask(request, listen, names)
        try:
            await done.wait()
        finally:
            self.forget(token)

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Process a batch of the node's effects."""
        for effect in effects:
            if isinstance(effect, QueryReceived):
                for respondent in self.internal_respondents if effect.query.is_internal else self.respondents:
                    respondent(effect.query)
            elif isinstance(effect, (QueryAcked, QueryAnswered)):
                self._deliver(effect)
            elif isinstance(effect, QueryFinished) and (listener := self._listeners.pop(effect.token, None)):
                listener(effect)

    def _deliver(self, effect: QueryAcked | QueryAnswered) -> None:
        listener = self._listeners.get(effect.token)
        if listener is not None:
            listener(effect)
        elif self._early is not None:
            self._early.append(effect)
