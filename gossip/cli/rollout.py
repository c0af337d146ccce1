"""Takes a host's services out of all load balancers, and brings them back: each balancer has to agree.

What is seen on the way goes to standard error, for the person or the log of the deploy.
"""

import random
import socket
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from gossip.cli.balancers import RETURN_TIME, Question, balancers, returning, with_scripts
from gossip.cli.output import report_progress
from gossip.cli.own_services import Services, choose, named
from gossip.cli.rpc_options import connected
from gossip.drain.protocol import (
    ALONE,
    CUT,
    DRAIN,
    DRAINED,
    HELD,
    LAST,
    NOT_MINE,
    SERVING,
    UNUSED,
    USE,
    USED,
    WORDS,
    in_name,
    out_name,
)
from gossip.errors import CommandFailedError, ConfigError
from gossip.escape import printable
from gossip.host_port import host_port
from gossip.ipc.bodies import Member
from gossip.ipc.client import AgentUnreachableError, Client
from gossip.wire.address import unpack_address

SCRIPT_TIME = 3.0
"""Seconds until a load balancer under Serf has run its scripts after a change."""
IN_WORDS = {
    b"": "no answer",
    DRAINED: "sends no requests any more",
    NOT_MINE: "has no such server",
    LAST: "has no other server that answers: going on",
    SERVING: "still sends requests",
    USED: "sends requests again",
    UNUSED: "sends no requests yet",
    HELD: "sends no requests",
    b"left": "has left the cluster",
    b"failed": "has failed: HAProxy there follows nobody",
}
POLL_INTERVAL = 0.1
MIN_YIELD, MAX_YIELD = 1.0, 5.0
"""Seconds for which each of two deploys that block each other steps back; the shorter one goes first."""
CONNECT_TIME = 1.0


class Rollout:
    """One host's services, during one command."""

    def __init__(
        self, rpc_addr: str, rpc_auth: str, names: Sequence[str], role_tag: str, *, is_back: bool = False
    ) -> None:
        """Find the services.

        If the host `is_back`, they may still be missing: an agent announces containers once they work.

        Raises:
            ConfigError: the agent has none, or not those.
            CommandFailedError: the agent does not answer.
        """
        self._agent = rpc_addr, rpc_auth
        self._connect = partial(connected, rpc_addr, rpc_auth)
        with self._connect(doing="asking for the services") as client:
            me, members = _look(client)
            self._asked = balancers(members) | returning(client)  # those that were there when it began
        try:
            self.services: Services = choose(me.tags, names, role_tag)
        except ConfigError as error:
            if not is_back:
                raise
            report_progress(f"{error}; waiting for it")
            self.services = named(names)

    def take_out(self, seconds: float) -> None:
        """Wait until no load balancer has a request left at the services, for `seconds` at most.

        Requests that last longer are cut. A balancer that still sends new ones ends the command.

        Raises:
            CommandFailedError: the services are still in use, and are announced as before.
        """
        deadline = time.monotonic() + seconds
        with self._connect(doing="taking the services out") as client:
            while (question := self._ask_to_drain(client, deadline)) is None:
                report_progress(f"{self.services}: another host is on its way out, too: letting it go first")
                self.announce(client)
                time.sleep(random.uniform(MIN_YIELD, MAX_YIELD))
            members = client.members()
        _wait_for_silent(with_scripts(members))
        answers = {name: question.answers.get(name, b"") for name in sorted(question.owing)}
        if using := {name: words for name, words in answers.items() if not words.startswith(CUT)}:
            raise CommandFailedError(
                f"{self.services} is still in use after {seconds:g} s: {_reasons(using)}"
            )

    def _ask_to_drain(self, client: Client, deadline: float) -> Question | None:
        """Ask until `deadline`; return None early if each of two hosts waits for the other one.

        That is so if some balancers have let this one go, and others the other one.
        """
        if tags := self.services.taken_out(_look(client)[0].tags):
            client.change_tags(tags, delete=[in_name(tag) for tag in tags])
        question = Question(DRAIN, self.services.payload, self._asked, _is_out)
        for balancer in question.ask(client, max(0.0, deadline - time.monotonic())):
            _tell(balancer, question.answers[balancer])
            is_crossed = {DRAINED, SERVING + WORDS + ALONE} <= set(question.answers.values())
            if is_crossed and time.monotonic() + MAX_YIELD < deadline:
                return None
        return question

    def bring_back(self, seconds: float) -> None:
        """Announce the services once they accept connections, and wait until every load balancer uses them.

        Raises:
            CommandFailedError: that is not so after `seconds`. Services that accept none stay out.
        """
        deadline = time.monotonic() + seconds
        with self._reconnected(deadline) as client:
            me, _ = _look(client)
            for host, port in self.services.places(me.tags, unpack_address(me.addr, me.port).host):
                if not _accepts((host, port), deadline):
                    where = host_port(host, port)
                    raise CommandFailedError(
                        f"{self.services}: nothing accepts connections at {where} after {seconds:g} s"
                    )
            self.announce(client)
            self._wait_until_used(client, deadline)

    def announce(self, client: Client) -> None:
        """Announce the services again, if they are out."""
        if tags := self.services.brought_back(_look(client)[0].tags):
            client.change_tags(tags, delete=[out_name(tag) for tag in tags])

    def give_up(self) -> None:
        """Announce what accepts connections, after a failure or an interruption; wait for nothing."""
        with suppress(CommandFailedError), self._connect(doing="announcing the services again") as client:
            me, _ = _look(client)
            if not (tags := self.services.brought_back(me.tags)):
                return
            places = self.services.places(me.tags, unpack_address(me.addr, me.port).host)
            if all(tags.values()) and all(_accepts(place, 0.0) for place in places):
                self.announce(client)
                report_progress(f"{self.services}: announced again")
            else:
                report_progress(f"{self.services}: still out; 'gossip undrain' brings it back")

    def _wait_until_used(self, client: Client, deadline: float) -> None:
        members = client.members()
        # The agent may have just restarted. Then it never hears of those that left before.
        known_by = min(deadline, time.monotonic() + RETURN_TIME)
        while time.monotonic() < known_by and self._asked - {member.name for member in members}:
            time.sleep(POLL_INTERVAL)
            members = client.members()
        able = balancers(members, answer_use=True)
        question = Question(USE, self.services.payload, able, lambda answer: not answer.startswith(UNUSED))
        for balancer in question.ask(client, max(0.0, deadline - time.monotonic())):
            _tell(balancer, question.answers[balancer])
        if question.owing:
            reasons = _reasons({name: question.answers.get(name, b"") for name in question.owing})
            raise CommandFailedError(f"{self.services} is not used by every load balancer: {reasons}")
        _wait_for_silent(with_scripts(members) | balancers(members) - able)

    @contextmanager
    def _reconnected(self, deadline: float) -> Iterator[Client]:
        """Yield a connection to the agent, which the command may have restarted."""
        address, key = self._agent
        while True:
            try:
                with Client(address, auth_key=key) as client:
                    client.members()
                break
            except AgentUnreachableError:
                if time.monotonic() > deadline:
                    break
                time.sleep(POLL_INTERVAL)
        with self._connect(doing="announcing the services") as client:
            yield client


def _look(client: Client) -> tuple[Member, tuple[Member, ...]]:
    """Return the agent's own member, and all of them."""
    name = client.stats().get("agent", {}).get("name", "")
    members = client.members()
    return next(member for member in members if member.name == name), members


def _accepts(place: tuple[str, int], deadline: float) -> bool:
    """Return whether something accepts connections at `place` until `deadline`; it is tried once at least."""
    while True:
        with suppress(OSError), socket.create_connection(place, CONNECT_TIME):
            return True
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_INTERVAL)


def _wait_for_silent(names: Collection[str]) -> None:
    """Give load balancers that answer nothing the time that they need."""
    if names:
        shown = ", ".join(map(printable, sorted(names)))
        report_progress(
            f"{shown}: answers nothing (scripts, or an earlier version): waiting {SCRIPT_TIME:g} s"
        )
        time.sleep(SCRIPT_TIME)


def _is_out(answer: bytes) -> bool:
    return answer in (DRAINED, NOT_MINE, LAST)


def _tell(balancer: str, answer: bytes) -> None:
    report_progress(f"{printable(balancer)}: {_in_words(answer)}")


def _reasons(answers: Mapping[str, bytes]) -> str:
    return "; ".join(f"{printable(name)}: {_in_words(answers[name])}" for name in sorted(answers))


def _in_words(answer: bytes) -> str:
    """Return an answer for a person; its reason is the balancer's."""
    word, _, reason = answer.partition(WORDS)
    if word.startswith(CUT):
        return f"{word.removeprefix(CUT).decode(errors='replace').strip() or 'some'} requests are left"
    return IN_WORDS.get(word, printable(word.decode(errors="replace"))) + (
        f" ({printable(reason.decode(errors='replace'))})" if reason else ""
    )
