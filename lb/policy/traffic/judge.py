"""The one judge of traffic.

`lb.daemon.traffic` and the simulator drive it in the same way after each poll::

probes = judge.observe(servers, decisions, rules, membership, now)
actions = judge.decide(results_of(probes))
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from lb.policy.error_rate import ErrorRates
from lb.policy.plan import Server, ServerKey
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.busy import BusyServers
from lb.policy.traffic.ejection import EjectionEvent, Ejector
from lb.policy.traffic.hung import HungServers, Probes
from lb.policy.traffic.inputs import BackendRules, Membership, ProbeResults
from lb.policy.traffic.stalls import StallDetector
from lb.policy.view import ServerName, Servers


class Actions(Struct, frozen=True):
    """What the driver must do after a poll."""

    ejected: Mapping[ServerName, ServerKey]  # drain exactly these servers as ejected
    hung: Mapping[ServerName, ServerKey]  # drain exactly these servers as unresponsive
    to_close: Mapping[Server, float]  # close their connections once they are drained; with the stall's start
    to_mark_up: Sequence[ServerName]
    events: Sequence[EjectionEvent]
    hangs: Mapping[
        ServerName, float | None
    ]  # the seconds for which a server has hung, or None at its recovery


class Judge:
    """Judges the servers of one load balancer. `rates` must have observed each view before the judge does."""

    def __init__(self, rates: ErrorRates) -> None:
        self._ejector = Ejector(rates)
        self._stalls = StallDetector()
        self._hung = HungServers()
        self._busy = BusyServers()
        self._planned: Mapping[ServerName, Server] = {}
        self._views: Servers = {}

    def observe(
        self,
        views: Servers,
        decisions: PolicySnapshot,
        rules: Mapping[str, BackendRules],
        membership: Membership,
        now: float,
    ) -> Probes:
        """Take a poll, and return the probes whose results `decide` needs."""
        self._views, self._rules, self._now = views, rules, now
        self._planned = planned = {
            each.full_name: each for each in decisions.plan.servers if each.backend in rules
        }
        ejecting = {name for name, each in rules.items() if each.may_eject}
        self._events = self._ejector.update(decisions, views, ejecting, now)
        busy = [planned[name] for name in self._busy.to_keep_up(views) if name in planned]
        alive = [each for each in busy if not membership.has_failed(each.member)]
        self._to_mark_up = [each.full_name for each in alive if not rules[each.backend].has_own_fallback]
        stalled = {
            planned[name]: at for name, at in self._stalls.update(views, now).items() if name in planned
        }
        self._hung.keep_only(set(planned.values()))
        return self._hung.probes(stalled, views, membership, now)

    def decide(self, results: ProbeResults) -> Actions:
        """Return the actions for the poll that `observe` has taken."""
        changed, hung = self._hung.conclude(results, self._views, self._now), self._hung.since
        up = [each for each in hung if (view := self._views.get(each.full_name)) and not view.is_down]
        return Actions(
            self._ejector.ejected,
            {each.full_name: each.key for each in up},
            {each: since for each, since in hung.items() if self._rules[each.backend].retries_elsewhere},
            self._to_mark_up,
            self._events,
            {each.full_name: self._now - hung[each] if each in hung else None for each in changed},
        )

    def needs_fast_polls(self, membership: Membership) -> bool:
        """Return whether the next poll is due in `POLL_INTERVAL`. A request to a hung host must show soon."""
        if not self._stalls.is_idle or self._hung.since:
            return True
        usable = (name for name, view in self._views.items() if view.is_usable and name in self._planned)
        return any(membership.is_lost(self._planned[name].member) for name in usable)
