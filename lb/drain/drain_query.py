"""Tells members when HAProxy no longer uses their servers.

The leave itself, or the word that a service is out, has a server drained (`lb.policy.rules`). After a
reload, old workers still finish requests that the new one does not know of, so every worker is asked. If no
other server could take over, this one serves on until another is there or the time is up: in a deploy, the
one that was replaced just before is about to be back.
"""

from __future__ import annotations

import logging
import math
from contextlib import suppress
from typing import TYPE_CHECKING

import trio
from msgspec import Struct

from gossip.agent.leave_drain import BUDGET
from gossip.drain.protocol import ALONE, CUT, DRAIN, DRAINED, LAST, NOT_MINE, SERVING, WORDS, names_of
from gossip.errors import RemoteProtocolError
from gossip.settings.duration import Seconds
from gossip.wire.address import unpack_address
from lb.drain.responder import Report
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.server_commands import require_safe_name
from lb.haproxy.api.traffic import serving
from lb.haproxy.config.parser import ServerName

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping

    from gossip.agent.agent import Agent
    from gossip.serf.members import SerfMember
    from gossip.serf.queries import IncomingQuery
    from lb.controller import Controller
    from lb.haproxy.api.client import HAProxy
    from lb.haproxy.api.statistics import ServerStatistics
    from lb.policy.plan import Server
    from lb.policy.reconciler import Reconciler

MARGIN = 1.0
"""Seconds before its end at which a query is answered in any case: it may have been on its way for long."""
LOOKS, LOOK_INTERVAL = 3, 0.01
"""A request that HAProxy is about to pass on is in no count for a moment."""
BUSY_INTERVAL = 0.05
SUCCESSOR_TIME = 1.0
"""Seconds that the only server of a backend waits for another one, which may have been started just now."""
RETURN_TIME = 30.0
"""Seconds after a leave in which that server may come back: the next one that leaves waits for it."""
GOING_TIME = 1.0
"""Seconds from our answer until a member has left. One that stays for longer waits for another balancer,
which has let a different one go: if both insisted, both members would wait in vain, and stop together."""
FEW = "its backend has no more servers than min_backends"
MAX_WORDS = 300
"""Bytes of a reason in an answer."""
MAX_QUERIES = 8
"""Queries of one member that are answered together; it sends five."""

log = logging.getLogger("lb")


class Look(Struct, frozen=True):
    """What HAProxy's workers say about all servers at one moment."""

    worker: int  # the newest one's process
    newest: Mapping[ServerName, ServerStatistics]
    old: tuple[Mapping[ServerName, ServerStatistics], ...]


class Leaver:
    """A member that wants no requests at `servers`; it gets an answer at `deadline` in any case.

    One that `runs_on` has only taken services out, and asks again if it gets no better answer.
    """

    def __init__(
        self, name: str, servers: frozenset[ServerName], deadline: float, now: float, *, runs_on: bool = False
    ) -> None:
        self.name = name
        self.deadline = deadline
        self.began = now
        self.queries: list[IncomingQuery] = []
        self.answer = CUT
        self.idle_looks = 0
        self.servers = servers
        self.runs_on = runs_on
        self.serving_in: frozenset[str] = frozenset()  # backends in which it still gets requests
        self.lonely: frozenset[str] = frozenset()  # those in which no other member has a server
        self.checked: frozenset[ServerName] = frozenset()
        self.has_sticky_clients = False  # clients whose cookie leads them here although the server is drained
        self._last_answer: int | None = None  # HAProxy's count of answers when no request will be left

    @property
    def _is_alone(self) -> bool:
        """Whether nobody can take over where it still serves."""
        return self.answer == LAST and self.serving_in <= self.lonely

    def is_certain(self, now: float) -> bool:
        """Return whether the answer cannot change any more."""
        is_alone = self._is_alone and now >= self.began + SUCCESSOR_TIME
        return is_alone or self.idle_looks == LOOKS or now >= self.deadline

    def judge(self, look: Look) -> None:
        """Find the answer as of `look`."""
        # A backup server of the leaver that is not drained may get requests at any moment.
        usable = {name for name in self.servers if name in look.newest and look.newest[name].is_up}
        self.checked = frozenset(n for n in self.servers if n in look.newest and look.newest[n].check)
        self.serving_in = homes = frozenset(name.backend for name in usable)
        others = any(name.backend in homes for name in serving(look.newest) - self.servers)
        left = _count_requests(self._rows(look.newest))
        is_serving = bool(homes)
        if not is_serving:
            answers = sum(row.responses or 0 for row in self._rows(look.newest))
            if self._last_answer is None:
                self._last_answer = answers + left
            self.has_sticky_clients |= answers > self._last_answer
        left += sum(_count_requests(self._rows(worker)) for worker in look.old)
        self.idle_looks = 0 if is_serving or left else self.idle_looks + 1
        if self.idle_looks == LOOKS:
            self.answer = DRAINED
        else:
            # Where it is drained, its requests end; where nobody else is, there will always be some.
            ending = sum(
                _count_requests(worker[name] for name in self.servers - usable if name in worker)
                for worker in (look.newest, *look.old)
            )
            self.answer = LAST if is_serving and not others and not ending else CUT + b" %d" % left

    def say(self, obstacle: str) -> bytes:
        """Return what to tell it; `obstacle` keeps the balancer from doing anything, if there is one."""
        if not self.runs_on or not self.serving_in or self._is_alone:
            return self.answer
        others = ALONE if self.answer == LAST else b""
        return SERVING + WORDS + (obstacle.encode() or others or b"it is not drained yet")[:MAX_WORDS]

    def _rows(self, worker: Mapping[ServerName, ServerStatistics]) -> list[ServerStatistics]:
        return [worker[name] for name in self.servers if name in worker]


class Departures:
    """Decides how long a leaver waits for others, by who left before; without I/O, also for `lb.sim`."""

    def __init__(self, inherited: Iterable[Server] = (), now: float = 0.0) -> None:
        """Begin at `now`; where an earlier life has left servers, anybody may have gone just before."""
        self._began = now
        self._inherited = frozenset(server.backend for server in inherited)
        self._left: dict[str, dict[str, float]] = {}  # backend -> the last two who left it, and when

    def admit(
        self, name: str, servers: Collection[Server], deadline: float, now: float, payload: bytes = b""
    ) -> Leaver:
        """Return the leaver `name`; `servers` are all of the plan, and `payload` tells which it means."""
        services = names_of(payload)
        mine = frozenset(
            ServerName(each.backend, each.name)
            for each in servers
            if each.member == name and (services is None or each.backend in services)
        )
        leaver = Leaver(name, mine, deadline, now, runs_on=bool(payload))
        if not mine:
            leaver.answer = NOT_MINE
        homes = {server.backend for server in mine}
        leaver.serving_in = frozenset(homes)
        leaver.lonely = frozenset(b for b in homes if not self._may_take_over(b, leaver, servers, now))
        return leaver

    def note(self, leaver: Leaver, decisions: Reconciler, now: float) -> None:
        """Note that `leaver` has its answer and goes."""
        homes = {server.backend for server in leaver.servers}
        if not leaver.runs_on:  # it may leave before it is in the file, and be back as soon as any other
            homes.update(decisions.services_of(leaver.name) or ())
        for backend in homes:
            others = [each for each in self._left.get(backend, {}).items() if each[0] != leaver.name]
            self._left[backend] = dict((*others[-1:], (leaver.name, now)))
        decisions.note_release(leaver.name, homes, math.inf if leaver.runs_on else now + GOING_TIME)

    def _may_take_over(self, backend: str, leaver: Leaver, servers: Collection[Server], now: float) -> bool:
        """Return whether `backend` has, or is about to have, a server of another member than `leaver`."""
        # One that runs on would wait for all of that time, and for a guess.
        if backend in self._inherited and now < self._began + RETURN_TIME and not leaver.runs_on:
            return True
        returning = {who for who, at in self._left.get(backend, {}).items() if now < at + RETURN_TIME}
        weighted = {server.member for server in servers if server.backend == backend and server.weight}
        return bool((returning | weighted) - {leaver.name})


class DrainReport(Report[Leaver]):
    """Answers when HAProxy no longer uses a member's servers."""

    def __init__(
        self, agent: Agent, controller: Controller, haproxy: HAProxy, obstacle: Callable[[], str]
    ) -> None:
        super().__init__(agent, controller, haproxy, obstacle)
        self._told: dict[str, float] = {}  # until when no further line is logged about a member
        self._departures = Departures(controller.decisions.plan.servers, trio.current_time())

    def _hear(self, query: IncomingQuery) -> None:
        if query.name != DRAIN:
            return
        member = asker(self._agent, query)
        if member is None:
            return
        leaver = self._waiting.get((member.name, query.payload))
        if leaver is None:
            leaver = self._admit(member.name, query)
            if leaver.answer == NOT_MINE:
                self._tell(leaver)
                return
            self._waiting[member.name, query.payload] = leaver
            self._wake.set()
        else:
            leaver.queries[MAX_QUERIES - 1 :] = [query]

    async def finish(self) -> None:
        """Return when nobody waits for an answer any more.

        Once this balancer has left, they would stop at once, and HAProxy would go on with their servers.
        """
        while self._waiting:  # noqa: ASYNC110 - it changes with each round
            await trio.sleep(BUSY_INTERVAL)

    def _admit(self, name: str, query: IncomingQuery) -> Leaver:
        now = trio.current_time()
        deadline = min(query.deadline, now + BUDGET) - MARGIN
        servers = self._controller.decisions.plan.servers
        leaver = self._departures.admit(name, servers, deadline, now, query.payload)
        leaver.queries.append(query)
        return leaver

    async def _round(self) -> None:
        """Look once for all that leave, and tell those whose answer is certain."""
        start = trio.current_time()
        with trio.move_on_at(min(leaver.deadline for leaver in self._waiting.values())):
            with suppress(HAProxyError):
                look = await self._look()
                for leaver in tuple(self._waiting.values()):
                    leaver.judge(look)
                    if leaver.has_sticky_clients:
                        await self._turn_away(leaver, look.worker)
        now = trio.current_time()
        for key, leaver in [each for each in self._waiting.items() if each[1].is_certain(now)]:
            if leaver.runs_on and leaver.answer == DRAINED:
                await self._expect_check(leaver)
            del self._waiting[key]
            self._tell(leaver)
        is_ending = any(leaver.idle_looks for leaver in self._waiting.values())
        took = trio.current_time() - start
        # The statistics of a thousand servers take a while: half of the time is for others.
        await trio.sleep(max(LOOK_INTERVAL if is_ending else BUSY_INTERVAL, took))

    async def _look(self) -> Look:
        """Ask all workers.

        Raises:
            HAProxyError: one of them does not answer.
        """
        master = self._haproxy.master
        found = await master.processes()
        # Old workers cannot be drained, but they can be led elsewhere; then what they have is the last of it.
        if found.old_workers and not await self._haproxy.reroute_old_workers():
            raise HAProxyError("an old worker does not answer")
        tables = [
            statistics.parse(await master.ask(f"@!{worker} {statistics.COMMAND}"))
            for worker in (found.worker, *found.old_workers)
            if worker is not None
        ]
        return Look(found.worker or 0, tables[0], tuple(tables[1:])) if tables else Look(0, {}, ())

    async def _turn_away(self, leaver: Leaver, worker: int) -> None:
        """Let clients choose another server whose cookies lead them to one that is drained.

        HAProxy ignores the cookie of a server that is DOWN. The next checks make it UP again, so nothing of
        this remains; maintenance would, and it is for persons.
        """
        for server in leaver.checked:  # nothing would make another one UP again
            await self._haproxy.master.ask(f"@!{worker} set server {require_safe_name(server)} health down")

    async def _expect_check(self, leaver: Leaver) -> None:
        """Let the checks admit a server that is about to be replaced: the next one may answer nothing."""
        with suppress(HAProxyError):
            found = await self._haproxy.master.processes()
            await self._turn_away(leaver, found.worker or 0)

    def _why_kept(self, leaver: Leaver) -> str:
        is_kept = leaver.answer != LAST and leaver.name in self._controller.decisions.kept
        return FEW if is_kept else ""

    def _tell(self, leaver: Leaver) -> None:
        answer = leaver.say(self._obstacle() or self._why_kept(leaver))
        self._respond(leaver.queries, answer)
        now = trio.current_time()
        if not answer.startswith(SERVING):  # it stays until it has asked again
            self._departures.note(leaver, self._controller.decisions, now)
        self._told = {name: until for name, until in self._told.items() if until > now}
        if leaver.answer != NOT_MINE and leaver.name not in self._told:
            self._told[leaver.name] = leaver.deadline + MARGIN
            extra = {"event": "lb.drained", "member": leaver.name, "answer": answer.decode()}
            log.info(
                "told a leaving member about its server", extra=extra | {"after": Seconds(now - leaver.began)}
            )


def _count_requests(rows: Iterable[ServerStatistics]) -> int:
    return sum(row.sessions + row.queued for row in rows)


def asker(agent: Agent, query: IncomingQuery) -> SerfMember | None:
    """Return the member that asks; None if another one asks in its name."""
    member = agent.driver.node.member(query.source_node)
    return member if member is not None and _is_from(member, query) else None


def _is_from(member: SerfMember, query: IncomingQuery) -> bool:
    """Return whether `member` itself asks: nobody can ask for another one."""
    try:
        return unpack_address(query.addr, query.port) == member.address
    except RemoteProtocolError:
        return False
