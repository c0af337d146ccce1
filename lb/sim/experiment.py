"""Measures one run of ``gossip-lb sim converge``: the agents' run, with a load balancer and its clients."""

from collections.abc import Collection, Iterable
from math import inf

from gossip.sim.cluster import NO_HOST
from gossip.sim.experiment import Event, Experiment, Experiments, Sample, SerfExperiment, Setup
from gossip.sim.host import Host
from gossip.sim.network import LONGEST
from lb.sim.balancer import PLAN
from lb.sim.fleet import BalancerFleet
from lb.sim.haproxy import CHANGE_DELAY
from lb.sim.roles import BACKEND, BALANCER, POOLS, PROBES
from lb.sim.serf_handler import SerfHandler

BALANCER_NAME = "lb"


class SiteExperiment(Experiment):
    """One run with `size` servers in one backend. The load balancer is an additional member."""

    max_size = PLAN.max_servers_per_backend
    tags = BACKEND

    def __init__(self, setup: Setup, size: int, run: int) -> None:
        super().__init__(setup, size, run)
        self._fleet = BalancerFleet(self.cluster)
        self.cluster.observers.append(self._fleet)
        self.cluster.add(BALANCER_NAME, tags=BALANCER | {PROBES: "yes"})

    def measure(self, event: Event, subject: Host) -> Sample:
        """Add the time until the swap that adds or removes `subject`, and the number of all swaps."""
        began = self.cluster.now
        sample = super().measure(event, subject)
        history = self._fleet.by_host[BALANCER_NAME].history
        swaps = ((swap.at, [change.member for change in swap.changes]) for swap in history.swaps)
        return _with_swaps(sample, subject, began, swaps)

    def perform(self, event: Event, subject: Host) -> None:
        """Begin `event`. A leaving member waits until the load balancer has drained its server."""
        if event is Event.LEAVE:
            self.cluster.note(NO_HOST, f"restart {subject.name} {LONGEST} 0")  # the downtime outlasts the run
        else:
            super().perform(event, subject)

    def is_applied(self, subject: Host) -> bool:
        """Return whether the server of `subject` has been added or removed, as its event requires."""
        haproxy = self._fleet.by_host[BALANCER_NAME].haproxy
        is_configured = haproxy.has_server(POOLS[0], (subject.address.host, int(BACKEND["port"])))
        is_wanted = subject in self.members
        return is_configured == is_wanted


class SerfSiteExperiment(SerfExperiment):
    """One run with a model of Serf, in which an additional member's event handler writes haproxy.cfg."""

    tags = BACKEND

    def __init__(self, setup: Setup, size: int, run: int) -> None:
        super().__init__(setup, size, run)
        self._handler = SerfHandler(self.cluster, self.cluster.add(BALANCER_NAME, tags=BALANCER))
        self.cluster.observers.append(self._handler)

    def measure(self, event: Event, subject: Host) -> Sample:
        """Add the time until the swap that adds or removes `subject`, and the number of all swaps."""
        began = self.cluster.now
        return _with_swaps(super().measure(event, subject), subject, began, self._handler.swaps)

    def is_applied(self, subject: Host) -> bool:
        """Return whether the server of `subject` has been added or removed, as its event requires."""
        return (subject.name in self._handler.members) == (subject in self.members)


EXPERIMENTS = Experiments(SiteExperiment, SerfSiteExperiment)


def _with_swaps(
    sample: Sample, subject: Host, began: float, swaps: Iterable[tuple[float, Collection[str]]]
) -> Sample:
    """Add the `swaps` after `began` to `sample`. Each has its time, and the members that it changes."""
    recent = [(at, members) for at, members in swaps if at > began]
    if sample.event is Event.TAGS:
        return sample._replace(swaps=len(recent))
    times = (at for at, members in recent if subject.name in members)
    return sample._replace(swap=min(times, default=inf) + CHANGE_DELAY - began, swaps=len(recent))
