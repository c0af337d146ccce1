"""Checks whether the other members see the same member statuses as this agent.

Comparing complete member lists would cost one push/pull with every member for each viewer. The check
therefore samples a few *subjects*: the members whose status changed most recently, and this agent itself.

For each subject, the agent sends the internal query ``_serf_conflict``. Every Serf agent responds with its
own entry for that member, and the query does not reach event handlers. One query costs a broadcast plus one
response per member. Queries are sent one at a time, and only while a client keeps requesting the result.
"""

from collections.abc import Callable

from gossip.agent.node.driver import Driver
from gossip.agent.queries import QueryRouter
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.ipc.overview_bodies import Agreement, Disagreement
from gossip.serf.effects import QueryAcked, QueryAnswered, QueryFinished
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import QueryRequest
from gossip.serf.query_exchange import CONFLICT_QUERY
from gossip.wire.query_codec import decode_conflict_status

MAX_SUBJECTS = 4
"""Maximum number of members to compare: this agent and the members that changed most recently."""
RECENT_CHANGE_WINDOW = 300.0
"""Seconds after a status change during which the member is included in the comparison."""
RESPONSE_TIMEOUT = 2.0
"""Seconds after which a peer that has not responded to a query counts as unresponsive."""
RETRY_INTERVAL = 1.0
"""Seconds before a query is repeated if some peers disagreed or did not respond."""
RECHECK_INTERVAL = 30.0
"""Seconds before a query is repeated if all peers agreed."""
MAX_LISTED = 20
"""Maximum number of disagreements, and of unresponsive peers, that a result lists."""
GONE = (MemberStatus.LEFT, MemberStatus.FAILED)


class _Question:
    """The peers' responses to one query. `status` is the subject's local status when the query was sent."""

    def __init__(self, status: MemberStatus, now: float, before: "_Question | None") -> None:
        self.status = status
        self.asked_at = now
        self.answers: dict[str, MemberStatus] = {}  # keyed by peer name
        self._previous_answers = before.answers if before and before.status is status else {}

    def answer(self, peer: str, now: float) -> MemberStatus | None:
        """Return the status that `peer` reported, or None if it has not responded.

        Until the query times out, the peer's response to the previous query is used as a fallback.
        """
        found = self.answers.get(peer)
        return self._previous_answers.get(peer) if found is None and not self.has_timed_out(now) else found

    def has_timed_out(self, now: float) -> bool:
        """Return whether the time for responses has run out."""
        return now >= self.asked_at + RESPONSE_TIMEOUT


class ConsistencyCheck:
    """Compares this agent's view with those of its peers. Each call of `look` sends a query if one is due."""

    def __init__(self, driver: Driver, queries: QueryRouter, on_news: Callable[[], None]) -> None:
        self._driver = driver
        self._queries = queries
        self._questions: dict[str, _Question] = {}  # the most recent query about each subject
        self._on_news = on_news  # called when all peers have responded to a query
        self._token: int | None = None  # identifies the running query
        self._open: _Question | None = None

    def look(self) -> Agreement:
        """Return the current result, and send the next query if one is due."""
        now = self._driver.now()
        subjects, peers = self._subjects(now), self._peers()
        names = {subject.name for subject in subjects}
        self._questions = {name: each for name, each in self._questions.items() if name in names}
        is_free = self._open is None or self._open.has_timed_out(now)
        if is_free and not self._ask_new(subjects, now):
            self._ask_again(subjects, peers, now)
        return self._summarize(subjects, peers, now)

    def _subjects(self, now: float) -> list[SerfMember]:
        """Return the members to compare: the most recently changed ones first, and this agent last."""
        me, *others = self._driver.node.notable_members()
        recent = [member for member in others if now - member.changed_at < RECENT_CHANGE_WINDOW]
        recent.sort(key=lambda member: -member.changed_at)
        return [*recent[: MAX_SUBJECTS - 1], me]

    def _peers(self) -> list[str]:
        """Return the names of the members that are expected to respond: alive and not suspected."""
        node = self._driver.node
        _, *others = node.notable_members()
        return [m.name for m in others if m.status is MemberStatus.ALIVE and not node.is_suspect(m.name)]

    def _ask_new(self, subjects: list[SerfMember], now: float) -> bool:
        """Query the first subject whose current status is unchecked. Return False if there is none."""
        for subject in subjects:
            question = self._questions.get(subject.name)
            if question is None or question.status is not subject.status:
                self._ask(subject, now)
                return True
        return False

    def _ask_again(self, subjects: list[SerfMember], peers: list[str], now: float) -> None:
        """Repeat one query if it is due: soon after a mismatch or a timeout, otherwise rarely."""
        for subject in subjects:
            question = self._questions[subject.name]
            others = (peer for peer in peers if peer != subject.name)
            is_settled = all(_agrees(question.answers.get(peer), question.status) for peer in others)
            if now >= question.asked_at + (RECHECK_INTERVAL if is_settled else RETRY_INTERVAL):
                self._ask(subject, now)
                return

    def _ask(self, subject: SerfMember, now: float) -> None:
        if self._token is not None:
            self._queries.forget(self._token)
        question = _Question(subject.status, now, self._questions.get(subject.name))
        self._questions[subject.name] = self._open = question
        waiting = {*self._peers()} - {subject.name}

        def listen(effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
            if isinstance(effect, QueryAnswered) and effect.origin in waiting:  # other origins may be forged
                question.answers[effect.origin] = _status(effect.payload)
                waiting.remove(effect.origin)
                if not waiting and self._open is question:
                    self._open = None
                    now = self._driver.now()
                    # Do not repeat old queries here, because the client may have stopped polling.
                    self._ask_new(self._subjects(now), now)
                    self._on_news()

        request = QueryRequest(name=CONFLICT_QUERY, payload=subject.name.encode("utf-8", "surrogateescape"))
        try:
            self._token = self._queries.ask(request, listen)
        except LocalProtocolError:
            self._token = None  # too many queries are running, so a later call of `look` retries

    def _summarize(self, subjects: list[SerfMember], peers: list[str], now: float) -> Agreement:
        differing: dict[Disagreement, None] = {}
        silent: dict[str, None] = {}
        is_known = True
        for subject in subjects:
            question = self._questions.get(subject.name)
            if question is None or question.status is not subject.status:
                is_known = False
                continue
            for peer in peers:
                if peer == subject.name:
                    continue  # a member does not respond to a query about itself
                answer = question.answer(peer, now)
                if answer is None:
                    is_known = is_known and question.has_timed_out(now)
                    silent[peer] = None
                elif not _agrees(answer, subject.status):
                    differing[Disagreement(peer, subject.name, answer.name.lower())] = None
        return Agreement(
            is_known,
            len(peers),
            tuple(differing)[:MAX_LISTED],
            tuple(silent)[:MAX_LISTED] if is_known else (),
        )


def _agrees(answer: MemberStatus | None, status: MemberStatus) -> bool:
    """Return whether a peer's `answer` is consistent with the local `status`.

    A peer that joined after a member failed or left does not know that member. This counts as agreement.
    """
    return answer is status or (answer is MemberStatus.NONE and status in GONE)


def _status(payload: bytes) -> MemberStatus:
    """Return the status in a query response, or `MemberStatus.NONE` if the response is malformed."""
    try:
        return MemberStatus(decode_conflict_status(payload))
    except (RemoteProtocolError, ValueError):
        return MemberStatus.NONE
