"""All load balancers of a simulated cluster (`lb.sim.balancer`), their site, and its observers."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from gossip.sim.observer import Counting
from gossip.sim.plugins import Riders
from lb.policy.server_set import SettleConfig
from lb.sim.actions import SiteActions
from lb.sim.generator import generate
from lb.sim.roles import cast, is_balancer
from lb.sim.servers import Servers

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host

from lb.sim.balancer import SETTLE, SimulatedBalancer

MAX_LINES = 60
"""Lines of the history that explain a broken promise."""


class Balancers(Counting):
    """All balancers of a cluster, by the names of their hosts."""

    def __init__(self, cluster: Cluster, settle: SettleConfig = SETTLE) -> None:
        self.by_host: dict[str, SimulatedBalancer] = {}
        self._cluster = cluster
        self._config = settle
        self._log: deque[str] = deque(maxlen=MAX_LINES)
        self._servers = Servers(cluster)
        self._site = SiteActions(cluster, self._servers, self.by_host)

    def started(self, host: Host, now: float) -> None:
        """See `Observer`; a host that was a balancer once is one in each life."""
        self._servers.started(host)
        if host.name not in self.by_host and is_balancer(dict(host.tags)):
            args = (self._cluster, self._servers, self._site.answer, host, self._config, self._log)
            self.by_host[host.name] = SimulatedBalancer(*args)
        if host.name in self.by_host:
            self.by_host[host.name].start(host)

    def stopped(self, host: Host, now: float) -> None:
        """See `Observer`."""
        self._servers.stopped(host)
        self._site.stopped(host)
        if host.name in self.by_host:
            self.by_host[host.name].stop()

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """See `Observer`."""
        self._site.told(host, effects)
        balancer = self.by_host.get(host.name)
        if balancer is not None:
            balancer.observe(host, effects)

    def happened(self, what: str, now: float) -> None:
        """See `Observer`; a host's clock may have jumped over a deadline."""
        self._log.append(f"{now:9.3f}  {what}")
        self._site.obey(what)
        for balancer in self.by_host.values():
            balancer.clients.look()
            balancer.look()

    def counts(self) -> dict[str, int]:
        """Return the figures that `lb.sim.history` defines, for all balancers together."""
        histories = [balancer.history for balancer in self.by_host.values()]
        return {
            "swaps": sum(len(history.swaps) for history in histories),
            "later undone": sum(len(history.undone) for history in histories),
            "backends emptied by failures alone": sum(history.emptied for history in histories),
            "requests": sum(balancer.clients.sent for balancer in self.by_host.values()),
            "failed for lack of a server": sum(b.clients.failed for b in self.by_host.values()),
            "answered by the wrong service": sum(b.clients.wrong for b in self.by_host.values()),
        }


RIDERS = Riders(observers=(Balancers,), cast=cast, draw=generate)
