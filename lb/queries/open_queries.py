"""The queries of members that await a response, and when each gets it. This module does no I/O.

`lb.queries.responder` and the simulator pass in each query and each poll of the load balancer, and send the
responses that `DrainQueries` returns.
"""

from collections.abc import Iterable
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from gossip.drain import hold_query, protocol
from gossip.drain.hold_query import HoldRequest
from gossip.errors import RemoteProtocolError
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.wire.address import unpack_address
from lb.policy.error_rate import ErrorRates
from lb.policy.members import MemberState
from lb.policy.plan import ServerKey
from lb.policy.snapshot import Policy
from lb.policy.view import Servers
from lb.queries.backend_hosts import Snapshot
from lb.queries.hold_inquiry import (
    Blockers,
    FindRoutes,
    HoldInquiry,
    holdless_request,
    holdless_response,
    is_worth_sending,
    no_routes,
)
from lb.queries.leaves import Departures, Leave
from lb.queries.release_history import ReleaseHistory
from lb.queries.seen_deploys import SeenDeploys

QUERY_NAMES = (protocol.DRAIN, protocol.USE, hold_query.NAME)
MARGIN = 1.0
"""Seconds before its timeout at which a query is answered in any case, to allow for its transit."""
MAX_WAIT = 7.5
"""Seconds after which a query counts as timed out, whatever timeout it has."""
FAST_INTERVAL, SLOW_INTERVAL = 0.01, 0.05
"""Seconds between two polls: while a response is expected soon, and otherwise."""
FAST_PERIOD = 0.6
"""Seconds after a new question in which its response is expected. This covers one health check interval."""
MAX_QUERIES = 8
"""Repeated queries of one member that are answered together. A leaving agent sends five."""
MAX_INQUIRIES = 2000
INQUIRY_MEMORY = 10.0
"""Seconds for which an inquiry waits for the member's next query."""
OUTDATED_TIME = 5.0
"""Seconds after a soak's last query in which the old container stays drained, so that it can be stopped."""
NO_BLOCKERS = Blockers()


class PendingResponse(NamedTuple):
    """A response to send to all `queries`. `leave` is the leave that it ends, if any."""

    queries: list[IncomingQuery]
    payload: bytes
    leave: Leave | None = None


class _OpenInquiry:
    def __init__(self, inquiry: HoldInquiry, request: HoldRequest, now: float) -> None:
        self.began = now
        self.inquiry = inquiry
        self.request = request
        self.query: IncomingQuery | None = None  # the latest one, until it is answered
        self.due = 0.0


class DrainQueries:
    """The open queries at one load balancer. Times are on the clock of its agent."""

    def __init__(
        self,
        policy: Policy,
        error_rates: ErrorRates,
        now: float,
        history: ReleaseHistory | None = None,
        find_routes: FindRoutes = no_routes,
    ) -> None:
        decisions = policy.snapshot
        self._policy = policy
        self._error_rates = error_rates
        self._find_routes = find_routes
        self.history = history or ReleaseHistory()
        self._seen = SeenDeploys()
        self._seen.observe_all(decisions.members.values(), decisions.config, now)
        self._departures = Departures(decisions.plan.servers, now)
        self._leaves: dict[tuple[str, bytes], tuple[Leave, list[IncomingQuery]]] = {}
        self._inquiries: dict[tuple[str, object], _OpenInquiry] = {}

    @property
    def leaves(self) -> list[Leave]:
        """The members that wait for a response to `protocol.DRAIN`."""
        return [leave for leave, _ in self._leaves.values()]

    @property
    def _asking(self) -> list[_OpenInquiry]:
        return [each for each in self._inquiries.values() if each.query is not None]

    @property
    def is_empty(self) -> bool:
        """Whether no query awaits a response."""
        return not self._leaves and not self._asking

    @property
    def next_due(self) -> float:
        """The time by which `respond` must be called. There must be an open query."""
        return min((*(leave.deadline for leave in self.leaves), *(each.due for each in self._asking)))

    def outdated(self, now: float) -> set[ServerKey]:
        """Return the servers whose replacements are being soaked. See `lb.queries.replacement`."""
        found: set[ServerKey] = set()
        for entry in self._inquiries.values():
            if not entry.inquiry.use.outdated or now >= entry.due + OUTDATED_TIME:
                continue
            member = self._policy.snapshot.members.get(entry.inquiry.member)
            if member is None or member.status is not MemberStatus.ALIVE:
                continue
            request = entry.request
            if member.tags_digest == request.tags:  # otherwise the replacement may have been drained
                found.update(server.key for server in entry.inquiry.use.outdated)
        return found

    def poll_interval(self, now: float) -> float:
        """Return the seconds to wait before the next poll."""
        is_confirming = any(leave.progress.idle_polls for leave in self.leaves)
        is_confirming |= any(each.inquiry.progress.idle_polls for each in self._asking)
        began = (*(leave.began for leave in self.leaves), *(each.began for each in self._asking))
        is_new = any(now < each + FAST_PERIOD for each in began)
        return FAST_INTERVAL if is_confirming or is_new else SLOW_INTERVAL

    def observe(self, member: MemberState, now: float) -> None:
        """Listen to `Policy.on_member`. Cancellations depend on the order in which holds change."""
        self._seen.observe(member, self._policy.config, now)

    def add(self, query: IncomingQuery, sender: SerfMember | None, now: float) -> None:
        """Take any query. `sender` is the member that the query names as its source."""
        if query.name not in QUERY_NAMES or sender is None or not is_from(sender, query):
            return
        member, due = query.source_node, min(query.deadline, now + MAX_WAIT) - MARGIN
        if query.name == protocol.DRAIN:
            if (member, query.payload) not in self._leaves:
                servers = self._policy.snapshot.plan.servers
                leave = self._departures.begin(member, servers, due, now, query.payload)
                self._leaves[member, query.payload] = leave, []
            _, queries = self._leaves[member, query.payload]
            del queries[MAX_QUERIES - 1 :]
            queries.append(query)
        elif query.name == protocol.USE:
            self._inquire(query, query.payload, holdless_request(query.payload), due, now)
        elif (request := hold_query.decode(query.payload, HoldRequest)) is not None:
            topic = request.id, request.question, request.targets
            self._inquire(query, topic, request, min(due, now + request.wait), now)

    def _inquire(
        self, query: IncomingQuery, topic: object, request: HoldRequest, due: float, now: float
    ) -> None:
        self._inquiries = {
            key: each for key, each in self._inquiries.items() if now < each.due + INQUIRY_MEMORY
        }
        key = query.source_node, topic
        if key not in self._inquiries:
            if len(self._inquiries) >= MAX_INQUIRIES:
                return  # the member asks again
            is_holdless = query.name == protocol.USE
            inquiry = HoldInquiry(
                query.source_node, self._policy, self._seen, self._find_routes, is_holdless=is_holdless
            )
            self._inquiries[key] = _OpenInquiry(inquiry, request, now)
        entry = self._inquiries[key]
        entry.request, entry.query, entry.due = request, query, due

    def respond(
        self, views: Servers | None, now: float, blockers: Blockers = NO_BLOCKERS
    ) -> list[PendingResponse]:
        """Return the responses that are due. `views` is None if the poll has failed."""
        return [*self._end_leaves(views, now, blockers), *self._report(views, now, blockers)]

    def _end_leaves(self, views: Servers | None, now: float, blockers: Blockers) -> Iterable[PendingResponse]:
        for key, (leave, queries) in list(self._leaves.items()):
            if views is not None:
                leave.observe(views, self._policy.snapshot)
            if leave.is_final(now):
                del self._leaves[key]
                payload = leave.response(blockers.freeze)
                if not payload.startswith(protocol.SERVING):
                    self._departures.release(leave, self._policy, now)
                yield PendingResponse(queries, payload, leave)

    def _report(self, views: Servers | None, now: float, blockers: Blockers) -> Iterable[PendingResponse]:
        if not (asking := self._asking):
            return
        decisions = self._policy.snapshot
        self._seen.observe_all(decisions.members.values(), decisions.config, now)
        snapshot = Snapshot(decisions, views, self._error_rates, self.history, now)
        gone_balancers = cache(self._gone_balancers)  # reads all members, so at most once per poll
        for entry in asking:
            report = entry.inquiry.poll(entry.request, snapshot, blockers)
            if entry.query is not None and (is_worth_sending(report) or now >= entry.due):
                if entry.query.name == protocol.USE:
                    payload = holdless_response(report)
                else:
                    payload = hold_query.encode(replace(report, gone_balancers=gone_balancers()))
                yield PendingResponse([entry.query], payload)
                entry.query = None

    def _gone_balancers(self) -> tuple[str, ...]:
        """Return the load balancers that have left or failed, the most recent first."""
        gone = [
            member
            for member in self._policy.snapshot.members.values()
            if member.status in (MemberStatus.FAILED, MemberStatus.LEFT) and member.is_balancer
        ]
        gone.sort(key=lambda member: member.changed_at, reverse=True)
        return tuple(member.name for member in gone[: hold_query.MAX_GONE_BALANCERS])


def is_from(member: SerfMember, query: IncomingQuery) -> bool:
    """Return whether the response to `query` goes to `member`. No member may ask on behalf of another."""
    try:
        return unpack_address(query.addr, query.port) == member.address
    except RemoteProtocolError:
        return False
