"""Random scenarios with two unrelated clusters, without keys or labels, that reuse each other's addresses.

Each site has one configured seed, whose name always leads to its own site. The other members join through
that seed, through a one-off seed, or not at all. Members stop, and new members of either site get their
addresses. The name of a stopped member keeps resolving to its old address, so one-off seeds, cached seeds and
snapshots all lead across.

An address passes to the other site only when no running agent lists a live member at that address. Gossip
does not name its recipient, so only a key or a label protects an address that is reused sooner.

The invariant is that the clusters stay apart, unless a configured seed leads from one to the other.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from gossip.serf.effects import MemberJoined, UserEventReceived
from gossip.serf.roster import GONE
from gossip.serf.seeds import SeedKind
from gossip.sim.cluster import Cluster
from gossip.sim.errors import InvariantViolationError
from gossip.sim.network import Conditions
from gossip.sim.observer import Observer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.config import SerfConfig
    from gossip.serf.effects import Effect
    from gossip.serf.node import SerfNode
    from gossip.sim.host import Host
    from gossip.wire.address import Address

SITES = ("shop", "blog")
FIRST_MEMBERS = 3
"""Members of each site at the start, besides the seed."""
ACTIONS = 24
DELAYS = (0.1, 1.0, 3.0, 8.0)
"""The possible seconds between two actions."""
LOSSES = (0.0, 0.0, 0.05)
FINAL_WAIT = 90.0
"""Seconds after the last action. That is enough for several reconnects, and for every join."""
OWN_SEED = "a member with a configured seed joins its own site"

SEPARATION = "unrelated clusters stay apart"


def site_of(name: str) -> str:
    """Return the site of the member or user event `name`, which has the form ``site-number``."""
    return name.partition("-")[0]


class Separation(Observer):
    """Fails as soon as a node learns a member or a user event of another site."""

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Check the members and user events that the node on `host` reports."""
        names = [effect.member.name for effect in effects if isinstance(effect, MemberJoined)]
        names += [effect.event.name for effect in effects if isinstance(effect, UserEventReceived)]
        for name in names:
            if site_of(name) != site_of(host.name):
                raise InvariantViolationError(SEPARATION, f"{host.name} has learned of {name}", now)


class TwoSites:
    """One scenario, which `seed` determines."""

    def __init__(self, seed: int, config: SerfConfig) -> None:
        self._rng = Random(f"two sites/{seed}")
        self.cluster = Cluster(seed, config, conditions=Conditions(loss=self._rng.choice(LOSSES)))
        self.cluster.observers.append(Separation())
        self.cluster.retry_interval = 1.0
        self.handovers = 0  # addresses that have passed from one site to the other

    def run(self) -> None:
        """Run the scenario.

        Raises:
            InvariantViolationError: the sites have merged, or a member has not joined its own site.
        """
        for site in SITES:
            self.cluster.boot(self.cluster.add(f"{site}-seed"))
            for _ in range(FIRST_MEMBERS):
                self._add(site)
        actions = (
            self._stop,
            self._stop,
            self._reuse,
            self._reuse,
            self._restart,
            self._move_seed,
            self._send,
        )
        for _ in range(ACTIONS):
            self._wait(self._rng.choice(DELAYS))
            self._rng.choice(actions)(self._rng.choice(SITES))
        self._wait(FINAL_WAIT)
        for host in self.cluster.up():
            if host.seeds and not self._is_listed(host, by=self.cluster.hosts[host.seeds[0]]):
                raise InvariantViolationError(OWN_SEED, f"{host.name} is not a member", self.cluster.now)

    def _add(self, site: str, address: Address | None = None) -> None:
        """Start a member with a configured seed, a one-off seed or no seed."""
        cluster = self.cluster
        running = [host.name for host in cluster.up() if site_of(host.name) == site]
        host = cluster.add(f"{site}-{len(cluster.hosts)}", address=address)
        cluster.boot(host)
        kind = self._rng.choice((SeedKind.CONFIGURED, SeedKind.CONFIGURED, SeedKind.ONE_OFF, None))
        if kind is SeedKind.CONFIGURED:
            cluster.set_seeds(host, [f"{site}-seed"])
            cluster.rejoin(host)
        elif kind is SeedKind.ONE_OFF:
            cluster.join(host, [self._rng.choice(running)])

    def _stop(self, site: str) -> None:
        for host in self._any_member(site):
            if self._rng.choice((True, False)):
                self.cluster.leave(host)
            else:
                self.cluster.crash(host, machine=self._rng.choice((True, False)))

    def _reuse(self, site: str) -> None:
        """Start a member of `site` at the address of a stopped agent."""
        stopped = [host for host in self.cluster.driver.at.values() if host.node is None]
        free = [host for host in stopped if not self._is_in_use(host.address, outside=site)]
        if free:
            previous = self._rng.choice(free)
            self.handovers += site_of(previous.name) != site
            self._add(site, previous.address)

    def _restart(self, site: str) -> None:
        """Restart a member, with its snapshot or with its peers as cached seeds."""
        for host in self._any_member(site):
            assert host.node is not None
            peers = [member.name for member in host.node.members()[1:]]
            if self._rng.choice((True, False)):
                self.cluster.restart(host, snapshot=True)
            else:
                self.cluster.restart(host, rejoin=False)
                self._join_cached(host, peers)

    def _join_cached(self, host: Host, peers: list[str]) -> None:
        def join(node: SerfNode, now: float) -> None:
            node.keep_joining([*host.seeds, *peers], interval=self.cluster.retry_interval, now=now)
            for name in peers:
                if name not in host.seeds:
                    node.remember_seeds([name], SeedKind.CACHED.value, [name])

        self.cluster.command(host, join, "joins its cached seeds")

    def _move_seed(self, site: str) -> None:
        self.cluster.move(self.cluster.hosts[f"{site}-seed"])

    def _send(self, site: str) -> None:
        """Give the site something to gossip about: new tags and a user event."""

        def send(node: SerfNode, now: float) -> None:
            node.set_tags({"at": str(now)}, now)
            node.user_event(f"{site}-event", b"", coalesce=False, now=now)

        for host in self._any_member(site):
            self.cluster.command(host, send, "changes its tags and sends an event")

    def _any_member(self, site: str) -> list[Host]:
        """Return a random running member of `site` other than its seed, or nothing if there is none."""
        hosts = [host for host in self.cluster.up() if site_of(host.name) == site]
        members = [host for host in hosts if host.name != f"{site}-seed"]
        return self._rng.sample(members, min(1, len(members)))

    def _is_in_use(self, address: Address, *, outside: str) -> bool:
        """Return whether an agent that is not in the site `outside` lists a live member at `address`."""
        nodes = [host.node for host in self.cluster.up() if host.node and site_of(host.name) != outside]
        members = (member for node in nodes for member in node.members())
        return any(member.address == address and member.status not in GONE for member in members)

    def _is_listed(self, host: Host, *, by: Host) -> bool:
        member = by.node.member(host.name) if by.node else None
        return member is not None and member.status not in GONE

    def _wait(self, seconds: float) -> None:
        self.cluster.run(self.cluster.now + seconds)
