"""Tells members when HAProxy sends requests to their servers again, so that a deploy can take the next host.

A server that was drained for a deploy has to pass HAProxy's checks first (`lb.drain.drain_query`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from gossip.drain.protocol import HELD, NOT_MINE, UNUSED, USE, USED, WORDS, names_of
from lb.drain.drain_query import MARGIN, MAX_QUERIES, MAX_WORDS, asker
from lb.drain.responder import Report
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.statistics import FIRST_CHECK
from lb.haproxy.api.traffic import Traffic, traffic
from lb.haproxy.config.parser import ServerName
from lb.policy.health import Health
from lb.policy.rules import DrainReason

if TYPE_CHECKING:
    from collections.abc import Mapping

    from gossip.serf.queries import IncomingQuery
    from lb.haproxy.api.statistics import ServerStatistics
    from lb.policy.plan import Server
    from lb.policy.reconciler import Reconciler

INTERVAL = 0.1
SET_BY_PERSON = ("MAINT", "DRAIN")
"""HAProxy's words for a server that somebody keeps out, while we want it in."""
UNUSED_BY_DESIGN = (Traffic.STANDBY, Traffic.NO_WEIGHT)
"""A healthy server in these states gets no requests however long the member waits."""
MAX_ASKERS = 64
"""Members that wait at the same time; a further one asks again."""


def judge(
    name: str,
    payload: bytes,
    decisions: Reconciler,
    rows: Mapping[ServerName, ServerStatistics],
    *,
    is_late: bool = False,
) -> bytes:
    """Return what the member `name` would be told now; `rows` are HAProxy's.

    What HAProxy still keeps out when an answer `is_late`, although nobody here wants that, a person has set.
    """
    services = names_of(payload)
    if services is None:  # other balancers may have them, by another role or pool
        services = decisions.services_of(name)
    wanted = {
        backend.name for backend in decisions.plan.backends if services is None or backend.name in services
    }
    if not wanted:
        return NOT_MINE
    mine = [server for server in decisions.plan.servers if server.member == name and server.backend in wanted]
    if not mine or (services is not None and {server.backend for server in mine} != wanted):
        refusal = decisions.refused().get(name)  # looks at all members
        return UNUSED + WORDS + (refusal or "it is not in the file yet").encode()
    stops = {server: decisions.draining.get(server.key) for server in mine}
    if any(why is DrainReason.DRAINED for why in stops.values()):
        return HELD + WORDS + b"an operator has drained it"
    return _judge_servers(stops, rows, is_late=is_late)


def _judge_servers(
    stops: Mapping[Server, DrainReason | None], rows: Mapping[ServerName, ServerStatistics], *, is_late: bool
) -> bytes:
    """Return the response for a member's servers; `stops` has the policy's reason to drain each, if any."""
    states, held = traffic(rows), b""
    for server, why in stops.items():
        if why is not None:
            return UNUSED + WORDS + why.value.encode()
        name_in_haproxy = ServerName(server.backend, server.name)
        row, state = rows.get(name_in_haproxy), states.get(name_in_haproxy)
        if row is not None and state in UNUSED_BY_DESIGN:
            if row.check == FIRST_CHECK:
                return UNUSED + WORDS + _words(row).encode()
            held = held or HELD + WORDS + f"{name_in_haproxy} is healthy: {state}".encode()
        elif row is None or row.health not in (Health.UP, Health.UNCHECKED):
            is_held = is_late and row is not None and row.status in SET_BY_PERSON
            return (HELD if is_held else UNUSED) + WORDS + _words(row).encode()
    return held or USED


def _words(row: ServerStatistics | None) -> str:
    """Return HAProxy's verdict on a server that it doesn't use."""
    if row is None:
        return "haproxy does not have it yet"
    return f"haproxy calls it {row.status}" + (
        f", {row.error or row.check}" if row.error or row.check else ""
    )


class UseReport(Report[list["IncomingQuery"]]):
    """Answers when HAProxy sends requests to a member's servers."""

    def _hear(self, query: IncomingQuery) -> None:
        member = asker(self._agent, query) if query.name == USE else None
        if member is None:
            return
        key = member.name, query.payload
        if key in self._waiting or len(self._waiting) < MAX_ASKERS:
            self._waiting.setdefault(key, [])[MAX_QUERIES - 1 :] = [query]
            self._wake.set()

    async def _round(self) -> None:
        """Tell those whose servers are used, and those whose time is up."""
        try:
            rows = await self._haproxy.runtime.statistics()
        except HAProxyError:
            rows = {}
        now = trio.current_time()
        for (name, payload), queries in tuple(self._waiting.items()):
            answer = judge(name, payload, self._controller.decisions, rows)
            if not answer.startswith(UNUSED):
                del self._waiting[name, payload]
                self._respond(queries, answer[:MAX_WORDS])
                continue
            late = [query for query in queries if now >= query.deadline - MARGIN]
            if late:
                if obstacle := self._obstacle():
                    answer = UNUSED + WORDS + obstacle.encode()
                else:
                    answer = judge(name, payload, self._controller.decisions, rows, is_late=True)
                self._respond(late, answer[:MAX_WORDS])
            self._waiting[name, payload] = [query for query in queries if query not in late]
            if not self._waiting[name, payload]:
                del self._waiting[name, payload]
        await trio.sleep(INTERVAL)
