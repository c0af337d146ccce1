"""Runs an agent's graceful leave (`gossip.drain.leave`) on virtual time, as `gossip.agent` does on Trio."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from math import inf

from msgspec.structs import replace

from gossip.agent.config.settings import LEAVE_TIMEOUT
from gossip.drain.leave import LeaveProgress
from gossip.drain.protocol import TAG, VERSION
from gossip.errors import LocalProtocolError
from gossip.serf.effects import Effect, LeaveAnnounced, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.tags import encode_tags
from gossip.sim.cluster import Cluster
from gossip.sim.host import Host, PauseMode
from lb.queries.open_queries import SLOW_INTERVAL
from lb.sim.balancer import SimulatedBalancer
from lb.sim.servers import Departure


class SimulatedLeave:
    """The leave of the running agent on `host`. `departure` records its circumstances for the invariants."""

    def __init__(self, cluster: Cluster, host: Host, balancers: Mapping[str, SimulatedBalancer]) -> None:
        assert host.node is not None, "a leave without an agent"
        self.departure = Departure(cluster.now)
        self._cluster = cluster
        self._host = host
        self._node = host.node
        self._balancers = balancers
        self._tokens: set[int] = set()  # of the drain queries
        self._is_announced = False
        members = [copy(member) for member in host.node.members()]
        for member in members:
            if member.name in balancers:  # it responds even if its scenario omits the tag
                member.alive = replace(member.alive, meta=encode_tags({TAG: VERSION}))
        self._progress = LeaveProgress(members, LEAVE_TIMEOUT, host.local_time(cluster.now))

    def start(self) -> None:
        """Announce the leave, and begin to drain."""
        self._cluster.leave(self._host, drain=inf)
        self._poll()

    def observe(self, effects: Sequence[Effect]) -> None:
        """Take the agent's effects."""
        now = self._host.local_time(self._cluster.now)
        self._progress.observe(effects, now)
        for effect in effects:
            if isinstance(effect, LeaveAnnounced):
                self._is_announced = True
            elif isinstance(effect, QueryAnswered) and effect.token in self._tokens:
                self._progress.note_response(effect.origin, effect.payload, now)
        self._cluster.schedule.at(self._cluster.now, self._advance)

    @property
    def _is_draining(self) -> bool:
        return self._host.node is self._node and self.departure.drained_at == inf

    def _poll(self) -> None:
        if self._is_draining:
            self._advance()
            self._cluster.schedule.at(self._cluster.now + SLOW_INTERVAL, self._poll)

    def _advance(self) -> None:
        if not self._is_draining:
            return
        self._note_faults()
        if self._host.stall is not PauseMode.NONE:
            return
        now = self._host.local_time(self._cluster.now)
        if request := self._progress.due_query(now):
            by_name = replace(request, tags={}, nodes=tuple(self._balancers))
            with suppress(LocalProtocolError):  # too many queries are running
                self._tokens.add(self._node.query(by_name, now))
            self._cluster.driver.flush(self._host)
        own_balancer = self._balancers.get(self._host.name)
        owes_response = own_balancer is not None and own_balancer.has_open_leaves
        is_drained = self._is_announced and not self._progress.pending and not owes_response
        if is_drained or now >= self._progress.deadline:
            self._finish()

    def _finish(self) -> None:
        cluster, host = self._cluster, self._host
        self.departure.drained_at = cluster.now
        cluster.command(host, lambda node, now: node.finish_leave(now), "has drained")
        stop = partial(cluster.driver.stop_after_leave, host, host.life)
        cluster.schedule.at(self.departure.began + LEAVE_TIMEOUT, stop)

    def _note_faults(self) -> None:
        for name in self._balancers:
            member, balancer = self._node.member(name), self._cluster.hosts[name]
            if member is None or member.status in (MemberStatus.FAILED, MemberStatus.LEFT):
                self.departure.absent.add(name)
            is_paused = any(each.stall is not PauseMode.NONE for each in (self._host, balancer))
            if balancer.node is None or is_paused or self._cluster.network.has_fault(self._host.name, name):
                self.departure.disturbed.add(name)
