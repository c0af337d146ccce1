"""What a decision is based on, besides members and their claims."""

from collections.abc import Mapping

from msgspec import Struct

from lb.policy.health import Health, HealthByServer
from lb.policy.plan import ServerKey

ISOLATION_PROBES = 4
"""Silence of this many probe intervals is isolation: shorter gaps occur when one of two peers dies."""


class PolicyInputs(Struct, frozen=True, kw_only=True):
    """The knowledge at the time of a decision; times in seconds of the caller's monotonic clock."""

    suspects: frozenset[str]  # names of all suspect members
    probe_interval: float
    last_heard: float  # last valid message from a known member that is not suspect; -inf: never
    others_alive: int  # other members that are alive or suspect
    others_lost: int = 0  # other members that failed a short time ago (`lb.policy.reconciler.LOST_FOR`)
    successors: Mapping[
        tuple[str, str], str
    ] = {}  # members that are gone or suspect, and their agents' hosts -> the living one at that address
    healths: HealthByServer = {}  # the balancer's word; a server that is missing is `Health.UNKNOWN`
    answering: frozenset[tuple[str, int]] = frozenset()  # hosts and ports that just accepted a connection
    drained: Mapping[str, int] = {}  # members that a person has drained, and since when
    silent: frozenset[ServerKey] = frozenset()  # servers that have requests and answer none

    def is_displaced(self, member: str, host: str) -> bool:
        """Return whether a suspect's server at `host` is gone: another member has its agent's address.

        Soon gossip will say so. A service that is elsewhere than its agent may live on.
        """
        return member in self.suspects and (member, host) in self.successors

    def health(self, server: ServerKey) -> Health:
        """Return the balancer's word on a server; one that is silent is DOWN, whatever its checks say."""
        found = self.healths.get(server, Health.UNKNOWN)
        return Health.DOWN if server in self.silent and not found.is_down else found

    def is_isolated(self, now: float) -> bool:
        """Return whether no trusted member has been heard for too long."""
        return now > self.last_heard + ISOLATION_PROBES * self.probe_interval

    @property
    def is_minority(self) -> bool:
        """Whether more members were lost than are left, this one included, or nobody else is left.

        The lost are forgotten after a while, and a balancer that has just started has lost nobody. Without
        the second half, a deploy behind the back of such a one would take out each server that restarts.
        """
        return self.others_lost > self.others_alive + 1 or not self.others_alive
