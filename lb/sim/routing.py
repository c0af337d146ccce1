"""The routing invariant: a request is only ever answered by the service that it was routed to.

An address can be reused between two health checks, and a load balancer cannot act on information that has not
arrived. So a response from the wrong service violates the invariant once the load balancer has had evidence
for `REACTION_TIME`. Each of these facts is evidence:

- The agent that advertised a container at the address is alive and has withdrawn the container.
- A live member advertises the address for another service, and no live member does for this service.
- The member that advertised the address has left, and the address was closed for `VACANCY_TIME` afterwards.

Without evidence, the load balancer cannot tell a new application from a restarted one. That is the case if
an agent crashes and an application that nobody advertises takes over the address.

**Waiting requests** need no evidence. A request that has waited never reaches another application if:

- The server has stopped together with its agent.
- HAProxy then had the server DOWN for `DETECTION_TIME` before the other application began to listen.
- gossip-lb has been running, and HAProxy has not been reloaded externally, since before that time.
- The other application has been listening for less time than a request may wait. Later, it counts as the
  server's own application, which has returned without its agent.
- The request does not have the server's cookie. HAProxy sends such a request to a drained server too.

Nor does a request that has waited reach a server whose member is known to be leaving.
"""

from collections.abc import Iterable, Iterator
from math import inf

from gossip.serf.effects import Effect, MemberFailed, MemberJoined, MemberLeaving, MemberLeft, MemberUpdated
from gossip.serf.members import MemberStatus, SerfMember
from lb.policy.observations import fact_of
from lb.policy.plan import PlanConfig, Server, read_registrations
from lb.sim.haproxy import SimulatedRequest
from lb.sim.servers import ServerProcess
from lb.sim.worker_server import WorkerServer

RIGHT_SERVICE = "a request is only ever answered by the service that it was routed to"
REACTION_TIME = 0.75
"""Seconds that the load balancer may take to act on evidence. It batches changes for half a second."""
VACANCY_TIME = 2.5
"""Seconds for which an address must be closed so that a health check fails and the result is polled."""
OWN_APPLICATION = "no waiting request reaches another application"
NOT_LEAVING = "no waiting request reaches a leaving server"
DETECTION_TIME = 1.25
"""Seconds until a DOWN server is drained: an idle poll, a fast poll that misses the agent, and a command."""
COMMAND_TIME = 0.05
"""Seconds in which a decision to drain takes effect."""


class RoutingCheck:
    """Tracks since when one load balancer has known the current state of each member."""

    def __init__(self, config: PlanConfig) -> None:
        self._config = config
        self._updated_at: dict[str, float] = {}
        self._interrupted_at = -inf

    def observe(self, effects: Iterable[Effect], now: float) -> None:
        """Record the membership changes that the load balancer's agent has just reported."""
        for effect in effects:
            if isinstance(effect, MemberJoined | MemberUpdated | MemberLeaving | MemberLeft | MemberFailed):
                self._updated_at[effect.member.name] = now

    def interrupt(self, now: float) -> None:
        """Record that the load balancer cannot act: it is stopped or hung, or HAProxy is being replaced."""
        self._interrupted_at = now

    def is_broken(
        self, server: Server, process: ServerProcess, members: Iterable[SerfMember], sent_at: float
    ) -> bool:
        """Return whether the load balancer should have kept a request away from the wrong application.

        Args:
            server: the HAProxy server that the request was sent to.
            process: the application that answered at the address of `server`.
            members: the member list of the load balancer's agent.
            sent_at: when HAProxy accepted the request. An old worker retries with the servers that it had.
        """
        known_since = min(self._evidence(server, process, list(members)), default=inf)
        return sent_at >= max(known_since, self._interrupted_at) + REACTION_TIME

    def broken_by_waited(
        self, request: SimulatedRequest, server: WorkerServer, member: SerfMember | None, now: float
    ) -> str | None:
        """Return the invariant that is broken if `server` of `member` accepts `request`, which has waited."""
        process, line = request.process, server.line
        if process is None or request.is_stray:
            return None
        if member is not None and member.status is MemberStatus.LEAVING:
            known_since = max(self._updated_at.get(line.member, -inf), self._interrupted_at)
            if now >= known_since + COMMAND_TIME:
                return NOT_LEAVING
        if (
            process.backend == line.backend
            or process.predecessor != line.member
            or request.cookie == line.key
        ):
            return None
        watched_since = max(server.down_at, process.vacant_since, self._interrupted_at)
        is_detectable = process.since >= watched_since + DETECTION_TIME
        return (
            OWN_APPLICATION
            if is_detectable and now < process.since + self._config.waits[line.backend]
            else None
        )

    def _evidence(self, server: Server, process: ServerProcess, members: list[SerfMember]) -> Iterator[float]:
        """Yield the time at which each piece of evidence against `server` arrived."""
        advertisers = [
            (member.name, registration.backend)
            for member in members
            if member.status is MemberStatus.ALIVE
            for registration in read_registrations(fact_of(member), self._config)[0]
            if (registration.host, registration.port) == (server.host, server.port)
        ]
        if any(backend == server.backend for _, backend in advertisers):
            return
        owner_changed_at = self._updated_at.get(server.member, -inf)
        for name, _ in advertisers:
            yield max(owner_changed_at, self._updated_at.get(name, -inf))
        status = next((member.status for member in members if member.name == server.member), None)
        if status is MemberStatus.ALIVE and server.instance:
            yield owner_changed_at
        watched_since = max(owner_changed_at, self._interrupted_at, process.vacant_since)
        if status is MemberStatus.LEFT and process.since >= watched_since + VACANCY_TIME:
            yield process.since - REACTION_TIME
