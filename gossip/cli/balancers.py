"""The load balancers around an agent, asked until each has agreed, or the time is over.

A query is delivered at most once, and an answer may get lost, so it is repeated in rounds.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator

from gossip.drain.protocol import ANSWERS_USE, BALANCER, ROLE, TAG
from gossip.ipc.bodies import Member
from gossip.ipc.client import AgentUnreachableError, Client, CommandRefusedError
from gossip.ipc.query_bodies import SendQuery

PRESENT = ("alive", "leaving")
"""A balancer that leaves still answers, and its HAProxy runs on."""
GONE = ("left", "failed")
RETURN_TIME = 10.0
ROUNDS = (3.0, 5.0)
"""Seconds for the first query and for each later one; a balancer answers a second before its end."""


def balancers(members: Iterable[Member], *, answer_use: bool = False) -> set[str]:
    """Return the names of the load balancers that can be asked, about `USE` if `answer_use`."""
    return {
        member.name
        for member in members
        if member.status in PRESENT and _version(member) >= (int(ANSWERS_USE) if answer_use else 0)
    }


def _version(member: Member) -> int:
    """Return the version of the drain protocol that `member` announces; -1 if it announces none."""
    digits = re.match(r"[0-9]+", member.tags.get(TAG, ""))
    return int(digits[0]) if digits else -1


def returning(client: Client) -> set[str]:
    """Return the names of load balancers that went a moment ago: their HAProxy runs on, and they may restart.

    An agent of Serf does not know since when they are gone, and may end the connection.
    """
    try:
        view = client.overview()
    except (AgentUnreachableError, CommandRefusedError):
        return set()
    earliest = view.now - RETURN_TIME * 1000
    return {
        member.name
        for member in view.members
        if member.status in GONE and TAG in member.tags and member.since > earliest
    }


def with_scripts(members: Iterable[Member]) -> set[str]:
    """Return the names of load balancers that follow the cluster by scripts, which answer nothing."""
    return {
        member.name
        for member in members
        if member.status == "alive" and member.tags.get(ROLE) == BALANCER and TAG not in member.tags
    }


class Question:
    """A question to several balancers; `is_final` tells whether an answer ends the wait for its giver."""

    def __init__(
        self, name: str, payload: bytes, asked: Iterable[str], is_final: Callable[[bytes], bool]
    ) -> None:
        self._name = name
        self._payload = payload
        self._is_final = is_final
        self.owing = set(asked)  # the balancers that have not agreed
        self.answers: dict[str, bytes] = {}  # the last one of each

    def ask(self, client: Client, seconds: float) -> Iterator[str]:
        """Ask until nobody is `owing`, for `seconds` at most; yield the balancer with each new answer.

        One that leaves or fails may return, and its HAProxy runs on: it has `RETURN_TIME` for that.

        Raises:
            GossipError: the agent does not answer.
        """
        deadline = time.monotonic() + seconds
        rounds = iter(ROUNDS)
        gone_since: dict[str, float] = {}
        while True:
            for member in client.members():
                if member.name not in self.owing or member.status not in GONE:
                    gone_since.pop(member.name, None)
                elif time.monotonic() > gone_since.setdefault(member.name, time.monotonic()) + RETURN_TIME:
                    self.owing.discard(member.name)
                    self.answers[member.name] = member.status.encode()
                    yield member.name
            left = deadline - time.monotonic()
            if not self.owing or left <= 0:
                return
            yield from self._ask_once(client, min(next(rounds, ROUNDS[-1]), max(left, ROUNDS[0])))

    def _ask_once(self, client: Client, seconds: float) -> Iterator[str]:
        request = SendQuery(
            self._name, self._payload, tags={TAG: "."}, wants_acks=False, timeout_ns=int(seconds * 1e9)
        )
        for record in client.query(request):
            if record.type != "response" or record.origin not in self.owing:
                continue
            is_news = self.answers.get(record.origin) != record.payload
            self.answers[record.origin] = record.payload
            if self._is_final(record.payload):
                self.owing.discard(record.origin)
            if is_news:
                yield record.origin
            if not self.owing:
                return
