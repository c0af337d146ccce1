"""The web servers of a simulated cluster: where they listen, and who reaches them.

A server starts and ends with the agent of its machine, unless `lb.sim.actions` or the tag ``outlives`` says
otherwise.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING

from gossip.serf.members import MemberStatus
from gossip.sim.host import PauseMode
from gossip.sim.network import TCP
from gossip.wire.address import Address
from lb.sim.roles import BACKEND, POOL, POOLS, UNLABELLED, is_container_host, outlives
from lb.sim.web import ConnectFailure, Web

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from lb.sim.web import Place


class Servers:
    """All processes that listen, by place."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._webs: dict[Place, Web] = {}
        self._vacated_at: dict[Place, float] = {}
        self.late: dict[str, float] = {}  # hosts whose next server listens so long after its agent starts
        self._known: set[str] = set()  # hosts that started with the role of a server
        self.alone: set[str] = set()  # hosts whose agent stops without its server

    def started(self, host: Host) -> None:
        """The agent of `host` starts."""
        self.alone.discard(host.name)
        self.need(host)
        if host.tags.get("role") == BACKEND["role"]:
            self._known.add(host.name)
            for port, web in self.ports_of(host).items():
                if web.backend == UNLABELLED:  # it gives way to the host's own server
                    self.stop(host, port)
            at = self._cluster.now + self.late.pop(host.name, 0.0)
            self._cluster.schedule.at(at, partial(self._begin, host, host.life))

    def _begin(self, host: Host, life: int) -> None:
        if host.life == life and host.node is not None:
            self.listen(host)

    def stopped(self, host: Host) -> None:
        """Its agent stops."""
        if host.name not in self.alone and not outlives(host.tags):
            self.stop(host)

    def listen(self, host: Host, port: int | None = None, service: str | None = None) -> None:
        """Start a server on `host`, unless the port is in use. The host's tags give the defaults."""
        place = (host.address.host, port or int(host.tags.get("port", BACKEND["port"])))
        if place not in self._webs:
            service = service or host.tags.get(POOL, POOLS[0])
            self._webs[place] = Web(host.name, service, self._cluster.now, self._vacated_at.get(place, -inf))

    def set_tags(self, host: Host, tags: Mapping[str, str]) -> None:
        """Give `host` other tags. A running agent advertises them now, a stopped agent when it starts."""
        if host.node is not None and host.node.status is MemberStatus.ALIVE:
            self._cluster.command(host, lambda node, now: node.set_tags(tags, now), f"announces tags {tags}")
        host.tags = tags

    def ports_of(self, host: Host) -> dict[int, Web]:
        """Return the processes that listen on `host`, by port."""
        return {place[1]: web for place, web in self._webs.items() if place[0] == host.address.host}

    def stop(self, host: Host, port: int | None = None) -> None:
        """Stop the server of `host`: on one port, or all."""
        for place in [place for place in self._webs if place[0] == host.address.host]:
            if port in (None, place[1]):
                self._vacated_at[place] = self._cluster.now
                self._webs.pop(place).stop()

    def release(self, host: Host, balancer: str, answer: bytes) -> None:
        """Note that a balancer lets the server of `host` stop."""
        for web in self.ports_of(host).values():
            web.released[balancer] = answer

    def need(self, host: Host) -> None:
        """Note that no balancer expects the server of `host` to stop."""
        for web in self.ports_of(host).values():
            web.released.clear()

    def runs(self, host: Host) -> bool:
        """Return whether any process listens on `host`."""
        return bool(self.ports_of(host))

    def of(self, backend: str) -> Iterator[tuple[Place, Web]]:
        """Yield the processes that serve `backend`, wherever they are."""
        return ((place, web) for place, web in self._webs.items() if web.backend == backend)

    def connect(self, source: Host, place: Place) -> Web | ConnectFailure:
        """Return the process that accepts a connection from `source`, or what meets it instead."""
        machine = self._cluster.driver.at.get(Address(place[0], source.address.port))
        if machine is None or machine.is_off or machine.stall is PauseMode.ALL:
            return ConnectFailure.SILENT
        network = self._cluster.network
        if network.is_disturbed(source.name) and not (
            network.is_reachable(source.name, machine.name, TCP)
            and network.is_reachable(machine.name, source.name, TCP)
        ):
            return ConnectFailure.SILENT
        if (
            machine.node is not None
            and machine.name not in self._known
            and not is_container_host(machine.tags)
        ):
            self.listen(machine, place[1])  # it got the role later
        return self._webs.get(place, ConnectFailure.REFUSED)
