"""The rules of docs/protocol 3.3 to 3.10 and 5.3, with the deviations in docs/design/decisions.md."""

from dataclasses import dataclass, field
from math import inf, log, log10

from gossip.wire.messages import Dead, Suspect
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.swim.harness import ME, alive

GONE = ("dead", "failed", "left")
PRUNE_DELAY = 6.0


@dataclass
class Record:
    """SWIM's view of a member."""

    state: str
    incarnation: int
    meta: bytes
    since: float
    restored_at: int | None = None  # the incarnation with which an old message has put the record back
    reporters: set = field(default_factory=set)
    confirmations: int = 0  # how many shorten the suspicion to `minimum`
    minimum: float = 0.0

    @property
    def dies_at(self):
        if self.state != "suspect":
            return inf
        if not self.confirmations:
            return self.since + self.minimum
        progress = log(max(1, len(self.reporters))) / log(self.confirmations + 1)
        return self.since + max(
            self.minimum, int(1000 * (6 * self.minimum - progress * 5 * self.minimum)) / 1000
        )


@dataclass
class Entry:
    """Serf's view of a member."""

    status: str = "alive"
    time: int = 0
    is_second_hand: bool = False
    since: float = 0.0
    prune_at: float = inf


class MembershipModel:
    def __init__(self, config, meta, now):
        self.config, self.now, self.clock = config, now, 1
        self.records = {ME: Record("alive", 1, meta, now)}
        self.entries = {ME: Entry()}
        self.departures = {}  # name -> the entry and the last incarnation
        self.early_intents = {}
        self.lost = set()
        self.gossip = {}  # the broadcasts that the last input must have queued

    def alive(self, message):
        name, incarnation = message.node, message.incarnation
        record = self.records.get(name)
        if name == ME:
            if (incarnation, message.meta) != (record.incarnation, record.meta):
                self._refute(incarnation)
        elif record is None and (departure := self._departure(name, incarnation)):
            state, last = departure
            self.records[name] = Record(state, last, message.meta, self.now, restored_at=last)
            self.gossip[name] = Suspect(last, name, "")
        elif record is None or incarnation > record.incarnation:
            self.records[name] = Record("alive", incarnation, message.meta, self.now)
            self.gossip[name] = message
            if record is None or record.state in GONE:
                self._joined(name)

    def suspect(self, message):
        name, record = message.node, self.records.get(message.node)
        was_forgotten = record is None or record.restored_at == record.incarnation
        if was_forgotten and message.reporter and (departure := self._departure(name, message.incarnation)):
            state, last = departure
            self.gossip[name] = Dead(last, name, name if state == "left" else ME)
        if record is None or record.state in GONE or message.incarnation < record.incarnation:
            return
        if name == ME:
            self._refute(message.incarnation)
        elif record.state == "alive":
            self._begin_suspicion(record, message)
        elif message.reporter not in {"", *record.reporters}:
            needs_more = record.confirmations and len(record.reporters) <= record.confirmations
            if needs_more:
                record.reporters.add(message.reporter)
                self.gossip[name] = message

    def _begin_suspicion(self, record, message):
        record.state, record.incarnation, record.since = "suspect", message.incarnation, self.now
        record.reporters = {message.reporter} - {""}
        wanted = self.config.suspicion_mult - 2
        others = sum(each.state not in GONE for each in self.records.values()) - 2
        record.confirmations = wanted if others >= wanted else 0
        scale = int(1000 * max(1, log10(len(self.records)))) / 1000
        record.minimum = self.config.suspicion_mult * scale * self.config.probe_interval
        self.gossip[message.node] = message

    def dead(self, message):
        name, record = message.node, self.records.get(message.node)
        state = "left" if message.reporter == name else "dead"
        if record is None or record.state in ("left", state) or message.incarnation < record.incarnation:
            return
        if name == ME:
            self._refute(message.incarnation)
            return
        record.state, record.incarnation, record.since = state, message.incarnation, self.now
        self.gossip[name] = message
        entry = self.entries.get(name)
        if entry:
            self._become(entry, "failed" if (entry.status, state) == ("alive", "dead") else "left")
        self.departures[name] = entry or self.departures[name][0], message.incarnation

    def intent(self, intent):
        """Apply a join or leave intent, and return whether it is new."""
        name, entry = intent.node, self.entries.get(intent.node)
        is_leave = isinstance(intent, LeaveIntent)
        self.witness(intent.ltime)
        if is_leave:
            self.lost.discard(name)
        if entry is None:
            return self._buffer(intent)
        if is_leave and name == ME:
            if intent.ltime >= entry.time:
                self.gossip["intent"] = JoinIntent(self.clock, ME)
                self.intent(self.gossip["intent"])
            return False
        cancels_leave = entry.status == "leaving" and not is_leave
        wins_tie = entry.is_second_hand or cancels_leave
        if intent.ltime < entry.time or (intent.ltime == entry.time and not wins_tie):
            return False
        entry.time, entry.is_second_hand = intent.ltime, False
        if is_leave:
            self._leave(entry, intent)
        elif cancels_leave:
            self._become(entry, "alive")
        elif entry.status in GONE:
            self._buffer(intent)
        return True

    def status_time(self, name, time):
        """Apply a status time from a push/pull, which does not say whether it is a join's or a leave's."""
        entry = self.entries.get(name)
        self.witness(time)
        if entry is None:
            if name not in self.early_intents or time > self.early_intents[name].ltime:
                self.early_intents[name] = JoinIntent(time, name)
        elif time > entry.time and name == ME:
            self.intent(LeaveIntent(time, ME))
        elif time > entry.time:
            entry.time, entry.is_second_hand = time, True

    def listed_as_left(self, name, time):
        entry = self.entries.get(name)
        self.witness(time)
        self.lost.discard(name)
        if entry and entry.status in GONE and time >= entry.time:
            self.status_time(name, time)
            self._become(entry, "left")

    def witness(self, time):
        self.clock = max(self.clock, time + 1)

    def advance_to(self, now):
        self.now = now
        for name, record in self.records.items():
            if record.dies_at <= now + 1e-9:
                self.dead(Dead(record.incarnation, name, ME))
        for name, entry in list(self.entries.items()):
            if entry.prune_at <= now:
                self._prune(name)

    def _leave(self, entry, intent):
        if intent.node in self.early_intents:
            self._buffer(intent)
        self._become(entry, "left" if entry.status in GONE else "leaving")
        if intent.prune:
            self._prune(intent.node)

    def _prune(self, name):
        if self.entries[name].status == "leaving":
            self.entries[name].prune_at = self.now + PRUNE_DELAY
        else:
            del self.entries[name]

    def _joined(self, name):
        self.lost.discard(name)
        intent = self.early_intents.pop(name, None)
        if entry := self.entries.get(name):
            entry.is_second_hand |= entry.status == "left"
            self._become(entry, "alive")
            is_leaving = intent == LeaveIntent(entry.time, name)
        else:
            entry = self.entries[name] = Entry(time=intent.ltime if intent else 0)
            is_leaving = isinstance(intent, LeaveIntent)
        if is_leaving:
            entry.status, entry.is_second_hand = "leaving", False

    def _become(self, entry, status):
        if entry.status != status:
            entry.status, entry.since = status, self.now
        if status == "alive":
            entry.prune_at = inf

    def _buffer(self, intent):
        def rank(each):
            return each.ltime, isinstance(each, JoinIntent)

        known = self.early_intents.get(intent.node)
        if known and rank(intent) <= rank(known):
            return False
        self.early_intents[intent.node] = intent
        return True

    def _departure(self, name, incarnation):
        entry, last = self.departures.get(name, (None, 0))
        if incarnation > last:
            return None
        return "left" if entry.status == "left" else "dead", last

    def _refute(self, incarnation):
        me = self.records[ME]
        if incarnation >= me.incarnation:
            me.incarnation = incarnation + 1
            self.gossip[ME] = alive(ME, me.incarnation, meta=me.meta)
