"""When a server is added, drained and removed, after docs/reference/failures.md and `lb.policy.rules`.

The model has one backend, and one server for each member. It repeats the documented times as numbers, so that
a changed constant fails too.
"""

from copy import copy
from dataclasses import dataclass
from math import inf

UP, DOWN = ("UP", "DRAINED", "EXCLUDED"), ("DOWN", "REFUSED")
FAULTS = ("UNRESPONSIVE", "STALLED", "EJECTED")
URGENCY = {"OPERATOR_DRAIN": 0, "LEAVING": 1, "DEPLOY": 1, "GONE": 2, "AGENT_FAILED": 2} | dict.fromkeys(
    FAULTS, 3
)


@dataclass(eq=False)
class Host:
    name: str
    status: str = "unseen"
    offer: tuple | None = (80, 100)  # the advertised port and weight
    deploy: str | None = None  # the phase
    is_suspect: bool = False
    check: str = "UP"
    reported: str | None = None  # a cause that does not come from gossip

    is_disowned: bool = False  # a withdrawn container, whose address goes to the next container
    line: tuple | None = None
    changed_at: float = 0.0
    returned_at: float = -inf
    added_at: float = -inf
    released_until: float | None = None
    confirmed_at: float | None = None
    has_second_opinion: bool = False
    has_outlived_agent: bool = False

    @property
    def is_held(self):
        return self.deploy in ("draining", "running")

    @property
    def state(self):
        if self.status == "left" or (self.status == "failed" and self.is_held):
            return "gone"
        return "drained" if self.status == "leaving" or self.is_held else self.status

    @property
    def is_offered(self):
        return self.state == "alive" and self.offer is not None

    @property
    def is_gone(self):
        return self.is_disowned or self.state == "gone" or (self.state == "alive" and self.offer is None)

    @property
    def is_missing(self):
        return self.state in ("failed", "unseen") and not self.is_disowned

    @property
    def may_still_run(self):
        return self.check not in DOWN and not self.is_disowned

    @property
    def has_stopped_with_agent(self):
        return self.state == "failed" and not self.has_outlived_agent

    @property
    def health(self):
        is_hung = self.reported in ("UNRESPONSIVE", "STALLED")
        return "DOWN" if is_hung and self.check not in DOWN else self.check

    @property
    def cause(self):
        if self.reported in FAULTS:
            return self.reported
        if self.is_gone:
            return "AGENT_FAILED" if self.status == "failed" else "GONE"
        if self.status == "leaving":
            return "LEAVING"
        return "DEPLOY" if self.is_held else self.reported


class PolicyModel:
    def __init__(self, names, *, bystanders, minimum, is_sticky, wait, has_containers, now):
        self.has_containers = has_containers
        self.hosts = {name: Host(name, changed_at=now) for name in names}
        self.bystanders, self.minimum, self.is_sticky, self.wait = bystanders, minimum, is_sticky, wait
        self.now, self.last_change, self.due_at = now, -inf, inf
        self.failed_at = {}  # of the members that may be behind a partition
        self.is_unhealthy = False
        self.new_ports_accept = False

    @property
    def configured(self):
        return [host for host in self.hosts.values() if host.line]

    def update(self, host, **changes):
        old = copy(host)
        vars(host).update(changes)
        host.is_disowned = self.has_containers and host.offer is None
        if host.status == "failed":
            self.failed_at[host.name] = self.now
        elif old.status == "unseen" and self.failed_at:
            self.failed_at.popitem()
        else:
            self.failed_at.pop(host.name, None)
        if (host.state, host.offer) != (old.state, old.offer):
            host.changed_at = self.now
        if host.state != old.state:
            host.confirmed_at, host.has_outlived_agent = None, False
            host.has_second_opinion = host.state == "failed"
        was_released = old.state == "drained" and old.released_until is not None
        is_new = not old.line and not old.is_offered
        if host.state == "alive" and (is_new or was_released or old.state in ("gone", "failed")):
            host.returned_at, host.released_until = self.now, None

    def decide(self):
        """Apply the changes that are due. They are batched for half a second."""
        self._confirm_failures()
        wanted = {host: self._wanted_line(host) for host in self.hosts.values()}
        changing = [host for host in wanted if wanted[host] != host.line]
        has_suspects = any(host.is_suspect for host in wanted if host.line or host.is_offered)
        urgent = [host for host in changing if not (host.is_missing and has_suspects)]
        since = min((-inf if host.is_offered else host.changed_at for host in urgent), default=inf)
        adds_container = self.has_containers and any(host.line is None for host in urgent)
        self.due_at = max(since, self.last_change) + (0.1 if adds_container else 0.5)
        if self.now < self.due_at:
            return
        self.last_change, self.due_at = self.now, inf
        for host in changing:
            if wanted[host] is None and host.is_missing:
                self.failed_at.pop(host.name, None)
            if wanted[host] and (host.line is None or host.line[0] != wanted[host][0]):
                host.added_at = self.now
            host.line = wanted[host]

    def _confirm_failures(self):
        others = self.bystanders + sum(host.status == "alive" for host in self.hosts.values())
        lost = sum(self.now < at + 300 for at in self.failed_at.values())
        is_minority = others == 0 or lost > others + 1
        unreachable = sum(host.check == "DOWN" for host in self.hosts.values())
        for host in filter(lambda each: each.is_missing, self.configured):
            if is_minority or unreachable > len(self.hosts) - unreachable + 1:
                host.has_second_opinion = False
            if host.check in UP:
                host.has_outlived_agent = True
            elif host.check in DOWN and self.now < host.changed_at + 2.5:
                host.has_outlived_agent = False
            both_agree = host.health in DOWN or (host.health, host.state) == ("UNCHECKED", "failed")
            network_works = others and host.health == "REFUSED" and host.has_stopped_with_agent
            if not both_agree or (is_minority and not network_works):
                host.confirmed_at = None
            elif host.confirmed_at is None:
                host.confirmed_at = self.now

    def _wanted_line(self, host):
        if host.is_offered:
            is_moving = host.line and host.line[0] != host.offer[0]
            may_move = self.new_ports_accept or host.health in DOWN
            return host.line if is_moving and not may_move else host.offer
        if host.is_gone:
            return host.line if self.shortfall and host.may_still_run else None
        if not host.line or host.confirmed_at is None or self.shortfall:
            return host.line
        delay = {"REFUSED": 0, "DOWN": 30, "UNCHECKED": 60}[host.health]
        has_vanished = host.health == "DOWN" and host.has_stopped_with_agent and host.has_second_opinion
        if has_vanished and not self.is_unhealthy:
            delay = 8 if self.is_sticky else 0.5
        return host.line if self.now < host.confirmed_at + delay else None

    def responds(self, host):
        if host.health in ("UP", "DRAINED"):
            return self.now >= host.returned_at + (1 if host.added_at >= host.returned_at else 2.5)
        if host.is_missing or host.is_suspect:
            return False
        if host.health == "UNKNOWN":
            return self.now >= max(host.added_at, host.returned_at) + 5
        return host.health == "UNCHECKED"

    @property
    def in_rotation(self):
        return [host for host in self.configured if host.line[1] and not host.cause]

    @property
    def shortfall(self):
        serving = [host for host in self.in_rotation if host.health != "DRAINED" and self.responds(host)]
        return max(0, self.minimum - len(serving))

    def last_servers(self):
        candidates = [host for host in self.configured if host.cause and self._may_be_last(host)]
        return sorted(candidates, key=self._rank)[: self.shortfall]

    def _may_be_last(self, host):
        if not host.line[1] or host.health == "EXCLUDED" or host.deploy == "running":
            return False
        if self._may_stop(host) and any(
            each.is_offered and each.check == "UNKNOWN" for each in self.in_rotation
        ):
            return False
        if host.is_gone:
            return host.may_still_run and self.now >= host.changed_at + min(self.wait / 2, 8)
        if host.cause == "DEPLOY" and self.configured == [host]:
            return self.now >= host.changed_at + self.wait / 2
        return not (self.wait and host.status == "leaving")

    def _may_stop(self, host):
        if host.cause in ("GONE", "AGENT_FAILED"):
            return self.now < host.changed_at + 3.5
        return host.released_until is not None and self.now < host.released_until

    def _rank(self, host):
        """Prefer the server that is most likely to respond, and then to keep running."""
        may_stop, is_planned = self._may_stop(host), host.cause in ("LEAVING", "DEPLOY")
        from_safe_to_risky = [
            self.responds(host) and not may_stop,
            is_planned and not may_stop and host.health in ("UP", "UNKNOWN"),
            self.responds(host),
            host.health in UP,
            host.check not in DOWN,
            True,
        ]
        has_own_start = host.cause == "OPERATOR_DRAIN" or (is_planned and host.is_held)
        since = drain_start(host.name) if has_own_start else host.changed_at
        runs_alone_since = since if host.cause in ("GONE", "AGENT_FAILED") and not may_stop else inf
        is_futile = may_stop and host.health == "DRAINED"
        return (
            from_safe_to_risky.index(True),
            is_futile,
            URGENCY[host.cause],
            runs_alone_since,
            -since,
            host.name,
        )


def drain_start(name):
    """Return the start time that each deploy and operator's drain of the member `name` carries."""
    return int(name[1:])
