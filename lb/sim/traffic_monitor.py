"""Polls a simulated HAProxy, and runs the real error rates, judge and release history on virtual time.

On a real load balancer, `lb.haproxy.api.observer`, `lb.daemon.traffic` and `lb.queries.responder` do
this. Of the judge's actions, only ejections apply here, because probes would change the cluster's behaviour.
`benchmarks.overload` applies all of them. With ``wait_for_server``, members are probed, unverified servers
are drained, and the judge chooses the interval of its polls. The tag `PROBES` enables only the probes and
that interval.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from gossip.sim.cluster import Cluster
from gossip.sim.driver import TIME_TOLERANCE
from gossip.sim.host import Host, PauseMode
from lb.policy.error_rate import ErrorRates
from lb.policy.reconciler import Reconciler
from lb.policy.rotation import Cause
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.traffic.inputs import Affinity, BackendRules, Eject, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.traffic.states import Event, State
from lb.policy.view import Servers
from lb.queries.backend_hosts import Snapshot
from lb.queries.release_history import ReleaseHistory
from lb.sim.haproxy import SimulatedHAProxy
from lb.sim.roles import PROBES

RELEASE_INTERVAL = 1.0
"""Seconds between two updates of the release history."""
IDLE_INTERVAL = 1.0
"""Seconds between two polls while the judge needs no fast ones."""


@dataclass(eq=False)
class TrafficMonitor:
    """Polls for the load balancer on `host`, until its process stops.

    `on_ejection` gets each change of an ejection. `on_exclusion` is called when the policy has new causes.
    """

    _cluster: Cluster
    _host: Host
    _policy: Reconciler
    _haproxy: SimulatedHAProxy
    _on_ejection: Callable[[Event], None]
    _on_exclusion: Callable[[], None]

    def __post_init__(self) -> None:
        self.error_rates = ErrorRates()
        self.history = ReleaseHistory()
        self._node = self._host.node
        self._judge = Judge(self.error_rates)
        affinity = Affinity.SESSION if self._policy.sticky_backends else Affinity.NONE
        rules = BackendRules(eject=Eject.FAILING, affinity=affinity)
        self._rules = dict.fromkeys(self._policy.config.backends, rules)
        self._recorded_at = self._judged_at = -inf
        self._poll()

    @property
    def now(self) -> float:
        """The time on the host's clock."""
        return self._cluster.now + self._host.offset

    def read(self) -> Servers | None:
        """Return HAProxy's servers, or None while HAProxy is not running."""
        if (view := self._haproxy.view(self.now)) is None:
            return None
        self.error_rates.observe(view)
        return view.servers

    def _poll(self) -> None:
        if self._host.node is not self._node:
            return
        self._cluster.schedule.at(self._cluster.now + POLL_INTERVAL, self._poll)
        if self._host.stall is not PauseMode.NONE or (servers := self.read()) is None:
            return
        self._run_judge(servers)
        if self.now >= self._recorded_at + RELEASE_INTERVAL:
            self._record_releases(servers)

    def _run_judge(self, servers: Servers) -> None:
        assert self._node is not None, "a load balancer without an agent"
        membership, has_waits = Membership.of(self._node), bool(self._policy.config.waits)
        may_probe = has_waits or PROBES in self._host.tags
        is_due = self.now >= self._judged_at + IDLE_INTERVAL - TIME_TOLERANCE
        if may_probe and not is_due and not self._judge.needs_fast_polls(membership):
            return
        self._judged_at = self.now
        probes = self._judge.observe(servers, self._policy.snapshot, self._rules, membership, self.now)
        probed = set()
        for member in probes.members if may_probe else ():
            if self._node.check_member(member, self._host.local_time(self._cluster.now)):
                probed.add(member)
            self._cluster.driver.flush(self._host)
        actions = self._judge.decide(ProbeResults(probed))
        unverified = ((key, None) for key in actions.unverified.values())
        if has_waits and self._policy.exclude(Cause.UNVERIFIED, unverified):
            self._on_exclusion()
        events = [event for event in actions.events if State.EJECTED in (event.before, event.after)]
        if events:
            self._policy.exclude(Cause.EJECTED, ((key, None) for key in actions.ejected.values()))
        for event in events:
            self._on_ejection(event)

    def _record_releases(self, servers: Servers) -> None:
        self._recorded_at = self.now
        snapshot = Snapshot(self._policy.snapshot, servers, self.error_rates, self.history, self.now)
        for backend in snapshot.unproven_backends():
            snapshot.record_releases(backend)
