"""Runs a `ServerSet` on a fake clock, polling it at every deadline and recording all decisions."""

from gossip.drain.holds import Hold, Kind, Target, with_holds
from gossip.serf.members import MemberStatus
from gossip.wire.serf_messages import LeaveIntent
from lb.policy.decision import Change, Decision, Note, PlanStep
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.rotation import Cause, ReportedCauses
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.tracked_server import MemberObservation

ALIVE, LEAVING, LEFT, FAILED = (
    MemberStatus.ALIVE,
    MemberStatus.LEAVING,
    MemberStatus.LEFT,
    MemberStatus.FAILED,
)
DEBOUNCE = 0.5  # the debounce time: how long a removal waits for further removals


def registration(member, port=None, *, weight=100, backend="web"):
    return Registration(
        backend, member, "10.0.0.1", int(member.rpartition("-")[2]) if port is None else port, weight
    )


def changes(decision):
    return [(change.member, change.reason.value) for change in decision.changes]


def reported(drained, unresponsive):
    causes = ReportedCauses().replacing(Cause.OPERATOR_DRAIN, drained.items())
    return causes.replacing(Cause.UNRESPONSIVE, dict.fromkeys(unresponsive).items())


class Balancer:
    """A `ServerSet` whose health checks, cluster state and clock are controlled by the test."""

    def __init__(self, *servers, start=1000.0, **config):
        self.now = start
        self.set = ServerSet(SettleConfig(**config))
        self.decisions = []  # (time, decision)
        self.statuses = {}  # the latest status of each member
        self.up = None  # members whose servers respond; None: all alive and leaving members
        self.unreachable = set()  # members whose hosts are unreachable; other dead servers refuse connections
        self.healths = {}  # member -> health, overriding `up` and `unreachable`
        self.answering = set()  # addresses that accept connections but are not configured yet
        self.drained = {}  # member -> when an operator drained it
        self.unresponsive = set()  # members whose servers have requests and respond to none
        self.suspects = set()
        self.others, self.lost = 3, 0
        self.local_health = 0
        self.waits = {}
        self.sticky_backends = frozenset()
        self.successors = {}  # departed member -> the member whose agent now has its address
        self.isolated_since = None
        for server in servers:
            self.observe(server, ALIVE)
        self.advance(5.0)
        self.decisions.clear()

    @property
    def inputs(self):
        return PolicyInputs(
            suspects=frozenset(self.suspects),
            probe_interval=1.0,
            last_heard=self.now if self.isolated_since is None else self.isolated_since,
            others_alive=self.others,
            local_health=self.local_health,
            others_lost=self.lost,
            waits=self.waits,
            sticky_backends=self.sticky_backends,
            successors={(member, "10.0.0.1"): successor for member, successor in self.successors.items()},
            healths={line.key: self.health_of(line.member) for line in self.set.lines},
            answering=frozenset(self.answering),
            reported=reported(
                self.drained, [line.key for line in self.set.lines if line.member in self.unresponsive]
            ),
        )

    def health_of(self, member):
        if member in self.healths:
            return self.healths[member]
        if self.answers(member):
            return Health.UP
        return Health.DOWN if member in self.unreachable else Health.REFUSED

    def answers(self, member):
        if self.up is None:
            return self.statuses.get(member) in (ALIVE, LEAVING)
        return member in self.up

    def observe(self, member, status, *registrations):
        registrations = registrations or (registration(member),)
        self.statuses[member] = status
        self.set.observe([MemberObservation(member, status, tuple(filter(None, registrations)))], self.now)
        self.poll()

    def poll(self):
        decision = self.set.handle_timeout(self.inputs, self.now)
        if decision is not None:
            self.decisions.append((self.now, decision))
        assert self.set.next_deadline() > self.now

    def advance(self, seconds):
        end = self.now + seconds
        while self.set.next_deadline() <= end:
            self.now = self.set.next_deadline()
            self.poll()
        self.now = end

    def drain(self, *members):
        """Drain `members` as an operator would."""
        self.drained |= dict.fromkeys(members, int(self.now))
        self.poll()

    def release(self, member, seconds=600.0):
        """Tell a member that its server may stop."""
        self.set.note_release([registration(member).key], self.now + seconds)
        self.poll()

    def isolate(self):
        self.isolated_since = self.now

    def reconnect(self):
        self.isolated_since = None

    @property
    def servers(self):
        return [line.member for line in self.set.lines]

    @property
    def draining(self):
        return {key[0] for key in self.set.draining}

    @property
    def swaps(self):
        return [(at, decision) for at, decision in self.decisions if decision.changes]

    @property
    def changed(self):
        """The members of each configuration change, in order."""
        return [[change.member for change in decision.changes] for _, decision in self.swaps]

    @property
    def state(self):
        return str(self.set.state(self.inputs, self.now))

    @property
    def notes(self):
        return tuple(Note(n.member, n.topic, n.detail) for n in self.set.notes(self.inputs, self.now))


def seeded(*members, **config):
    """Return a load balancer that has just restored the servers of `members` from its previous run."""
    lb = Balancer(**config)
    lb.set.seed([registration(member) for member in members], lb.now)
    lb.poll()
    return lb


WEB, NOW = {"svc.web": "80"}, 20.0


def held(phase, target=Target("web"), tags=WEB, *, kind=Kind.DEPLOY, since=1, **more):  # noqa: B008
    return with_holds(tags, [Hold("abc123", kind, phase, since, (target,), **more)])


PAGES = {"page_backends": frozenset({"web"})}


def leave(balancer, name="a"):
    balancer.rig.say(LeaveIntent(round(balancer.now), name))
    balancer.decide()


A = Registration("web", "a", "10.0.0.1", 80, 100)


def step(before, after, reason):
    plans = (make_plan(each, PlanConfig(backends=("web", "api"))).plan for each in (before, after))
    changes = tuple(Change(each.member, reason, "", each.backend) for each in {*before} ^ {*after})
    return PlanStep(Decision(tuple(after), changes, {}, 0.0, ()), *plans)
