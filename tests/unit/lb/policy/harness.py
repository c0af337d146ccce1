"""A shell for `lb.policy.server_set` without time: it looks at every deadline and keeps all decisions."""

from gossip.serf.members import MemberStatus
from lb.policy.decision import Note
from lb.policy.health import Health
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import Registration
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.tracked_server import MemberObservation

ALIVE, LEAVING, LEFT, FAILED = (
    MemberStatus.ALIVE,
    MemberStatus.LEAVING,
    MemberStatus.LEFT,
    MemberStatus.FAILED,
)
Q = 0.5  # how long a server that is gone waits for others


def claim(member, port=None, *, weight=100, backend="web"):
    return Registration(
        backend, member, "10.0.0.1", int(member.rpartition("-")[2]) if port is None else port, weight
    )


def changes(decision):
    return [(change.member, change.reason.value) for change in decision.changes]


class Balancer:
    """A load balancer whose HAProxy, cluster and clock the test sets."""

    def __init__(self, *servers, start=1000.0, **config):
        self.now = start
        self.set = ServerSet(SettleConfig(**config))
        self.decisions = []  # (time, decision)
        self.statuses = {}  # what gossip said last
        self.up = None  # members whose servers answer; None: of those that gossip calls alive or leaving
        self.dark = set()  # members whose hosts answer nothing at all; the others refuse connections
        self.healths = {}  # HAProxy's word, where it differs from all that
        self.answering = set()  # hosts and ports that take connections though they are in no file yet
        self.drained = {}  # by a person: member -> when
        self.mute = set()  # members whose servers have requests and answer none
        self.suspects = set()
        self.others, self.lost = 3, 0
        self.successors = {}  # members that are gone -> the one whose agent has their address now
        self.silent_since = None
        for server in servers:
            self.see(server, ALIVE)
        self.advance(5.0)
        self.decisions.clear()

    @property
    def view(self):
        return PolicyInputs(
            suspects=frozenset(self.suspects),
            probe_interval=1.0,
            last_heard=self.now if self.silent_since is None else self.silent_since,
            others_alive=self.others,
            others_lost=self.lost,
            successors={(member, "10.0.0.1"): heir for member, heir in self.successors.items()},
            healths={line.key: self.word_on(line.member) for line in self.set.lines},
            answering=frozenset(self.answering),
            drained=self.drained,
            silent=frozenset(line.key for line in self.set.lines if line.member in self.mute),
        )

    def word_on(self, member):
        if member in self.healths:
            return self.healths[member]
        if self.answers(member):
            return Health.UP
        return Health.DOWN if member in self.dark else Health.REFUSED

    def answers(self, member):
        if self.up is None:
            return self.statuses.get(member) in (ALIVE, LEAVING)
        return member in self.up

    def see(self, member, status, *asked):
        asked = asked or (claim(member),)
        self.statuses[member] = status
        self.set.observe([MemberObservation(member, status, tuple(filter(None, asked)))], self.now)
        self.poll()

    def poll(self):
        decision = self.set.handle_timeout(self.view, self.now)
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
        """Do as a person who wants no new requests there, until told otherwise."""
        self.drained |= dict.fromkeys(members, int(self.now))
        self.poll()

    def release(self, member, seconds=600.0):
        """Tell a member that its server may stop."""
        self.set.note_release([claim(member).key], self.now + seconds)
        self.poll()

    def fall_silent(self):
        self.silent_since = self.now

    def hear(self):
        self.silent_since = None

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
        """Who was changed together, in order."""
        return [[change.member for change in decision.changes] for _, decision in self.swaps]

    @property
    def state(self):
        return str(self.set.state(self.view, self.now))

    @property
    def notes(self):
        return tuple(Note(n.member, n.topic, n.detail) for n in self.set.notes(self.view, self.now))


def seeded(*members, **config):
    """Return a balancer that has just started with an old file."""
    lb = Balancer(**config)
    lb.set.seed([claim(member) for member in members], lb.now)
    lb.poll()
    return lb
