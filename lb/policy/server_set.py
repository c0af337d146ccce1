"""Which servers the file has, and which of them get no new requests: a state machine without I/O.

`lb.policy.rules` has the rules for one server, `lb.policy.admission` those for one address. Here is the time:
what happens within half a second goes into one change of the file.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gossip.serf.members import MemberStatus
from lb.policy.admission import Admission, assign
from lb.policy.damping import FlapConfig
from lb.policy.decision import Change, ChangeDetails, Decision, Note, PolicyPhase, PolicyState, Reason, Topic
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import Registration, ServerKey
from lb.policy.rules import (
    DrainReason,
    WaitReason,
    certain_at,
    count_serving,
    doubt,
    is_abandoned,
    keep_last,
    reason_to_stop,
)
from lb.policy.tracked_server import MemberObservation, TrackedServer
from lb.policy.validation import HASH_DIGITS, is_clean, replaced_name

RECHECK = 0.25
"""Seconds between two looks while a server waits for another one, or for certainty,"""
SLOW_RECHECK = 1.0
"""and the same once it has waited for `SURPRISE`."""
SURPRISE = 5.0
"""Seconds for which the balancer may lag behind gossip until a person is warned: its checks take a moment."""
INSTANCE_SHARE = 0.2
"""Part of the time between two changes that an instance of a service waits: its agent collects them, too."""
RIVAL_MEMORY = 600.0
"""Seconds for which a second claimant of a name is remembered after it was last seen."""


class SettleConfig(Struct, frozen=True, kw_only=True):
    """How long changes wait for others, in seconds, and limits."""

    quiet: float = 0.5  # between two changes
    at_most: float = 2.0  # the same: the lower one counts
    min_backends: int = 1
    max_servers: int = 1000  # per backend
    max_members: int = 65_536
    # Accepted from earlier programs, without effect:
    calm: float = 0.5
    settle_max: float = 30.0
    join_wait: float = 15.0
    flapping: FlapConfig = FlapConfig()


class ServerSet:
    """Decides which servers are in the file.

    Call `observe` with the changes, then `handle_timeout`, also at `next_deadline`; it may be called at any
    time. `now` never goes back.
    """

    __slots__ = (
        "_config",
        "_deadline",
        "_last",
        "_last_change",
        "_places",
        "_replaced",
        "_rivals",
        "_servers",
        "draining",
        "ignored",
    )

    def __init__(self, config: SettleConfig) -> None:
        """Begin without a file."""
        self._config = config
        self._servers: dict[ServerKey, TrackedServer] = {}
        self._rivals: dict[str, float] = {}  # names that two agents claim, and when that was last seen
        self._last_change = -math.inf
        self._places = Admission({}, {}, {})
        self.draining: Mapping[ServerKey, DrainReason] = {}  # servers that get no new requests, and why
        self._replaced: Mapping[
            ServerKey, str
        ] = {}  # servers whose address another member has now, and its name
        self._last: frozenset[ServerKey] = frozenset()  # servers that serve on only because they are the last
        self._deadline = math.inf
        self.ignored = 0  # servers ignored because `max_members` were known already

    def seed(self, listed: Iterable[Registration], now: float) -> None:
        """Begin with the servers of an old file.

        A server whose member's name may not stand in a file is given under its server's name; the member is
        recognised when gossip mentions it.
        """
        for claim in listed:
            self._servers[claim.key] = TrackedServer(claim.key, claim, now)
        self._deadline = min(self._deadline, now)

    def observe(self, sightings: Iterable[MemberObservation], now: float) -> None:
        """Process gossip's reports. A member that was erased, or is only known to have left, is LEFT."""
        known: dict[str, list[TrackedServer]] = defaultdict(list)
        for server in self._servers.values():
            known[server.member].append(server)
        for sighting in sightings:
            claims = {claim.key: claim for claim in sighting.claims}
            status = self._believable(sighting, now)
            if not known[sighting.member]:
                known[sighting.member] = self._recognise(sighting, known)
            said = {key: sighting.status_of(key[1], status) for key in claims}
            new = [key for key in claims if key not in self._servers and said[key] is MemberStatus.ALIVE]
            for key in new:
                if len(self._servers) >= self._config.max_members:
                    self.ignored += 1
                    continue
                self._servers[key] = TrackedServer(key, None, now)
                known[sighting.member].append(self._servers[key])
            for server in known[sighting.member]:
                now_said = said.get(server.key, status)
                server.is_disowned |= server.listed is not None and sighting.disowns(server.listed)
                if server.see(now_said, claims.get(server.key), sighting.said_by, now):
                    self._deadline = min(self._deadline, now)

    def note_rival(self, member: str, now: float) -> None:
        """Note that another agent claims the name of `member`."""
        self._rivals = {name: at for name, at in self._rivals.items() if now < at + RIVAL_MEMORY}
        if any(server.member == member for server in self._servers.values()):
            self._rivals[member] = now

    def note_release(self, servers: Iterable[ServerKey], until: float) -> None:
        """Expect leaving servers to stop `until` then; of repeated answers the first one counts."""
        for server in map(self._servers.get, servers):
            if server and server.status is MemberStatus.LEAVING and server.released_until == -math.inf:
                server.released_until = until

    def handle_timeout(self, view: PolicyInputs, now: float) -> Decision | None:
        """Return what must become true now, None if nothing has changed."""
        draining, accounts = self._look(view, now), []
        if self._due(view) <= now:
            accounts = self._apply(view, now)
            draining = self._look(view, now)  # a newcomer does not serve yet
        for server in [s for s in self._servers.values() if s.listed is None and not s.is_staying]:
            del self._servers[server.key]
        self._deadline = self._next(view, now)
        is_news = accounts or draining.keys() != self.draining.keys()
        self.draining = draining
        if not is_news:
            return None
        # a server that is replaced may have failed long ago: its successor's time counts
        times = (a.seconds for a in accounts if a.change.reason is not Reason.REPLACED)
        changes = tuple(account.change for account in accounts)
        return Decision(self.lines, changes, draining, max(times, default=0.0), tuple(accounts))

    def next_deadline(self) -> float:
        """Return when to call `handle_timeout` at the latest, infinity if nothing is pending."""
        return self._deadline

    def needs_health(self, view: PolicyInputs) -> bool:
        """Return whether the balancer's verdict matters now: some server is not simply in or out."""
        return any(True for _ in self._undecided(view))

    def _undecided(self, view: PolicyInputs) -> Iterator[TrackedServer]:
        """Yield the servers about which the balancer is asked; a drained one may be needed again at once."""
        for server in self._listed():
            if server.is_missing or server.is_moving or reason_to_stop(server, view) is not None:
                yield server

    @property
    def lines(self) -> tuple[Registration, ...]:
        """The lines that the file should have, in order."""
        return tuple(sorted(server.listed for server in self._listed() if server.listed is not None))

    @property
    def moves(self) -> tuple[Registration, ...]:
        """New places of servers, which may be taken as soon as a server answers there."""
        claims = (server.claim for server in self._servers.values() if server.is_moving)
        return tuple(claim for claim in claims if claim is not None)

    @property
    def full(self) -> Mapping[str, int]:
        """Backends that are full, and how many newcomers wait for room in each."""
        return Counter(self._places.turned_away.values())

    def _listed(self) -> Iterator[TrackedServer]:
        return (server for server in self._servers.values() if server.listed is not None)

    def _recognise(
        self, sighting: MemberObservation, known: Mapping[str, list[TrackedServer]]
    ) -> list[TrackedServer]:
        """Return the servers of an old file that have other names than the member of `sighting`."""
        member = sighting.member
        if is_clean(member):
            return []
        labels = {claim.label: claim.instance for claim in sighting.claims} | {member: ""}
        found = [
            (server, instance)
            for label, instance in labels.items()
            for digits in HASH_DIGITS
            for server in known.get(replaced_name(label, digits), ())
            if server.status is MemberStatus.NONE
        ]
        for server, instance in found:
            del self._servers[server.key]
            assert server.listed is not None, "a server that nobody has announced and no file has"
            server.claim = server.listed = replace(server.listed, member=member, instance=instance)
            server.key = server.listed.key
            self._servers[server.key] = server
        return [server for server, _ in found]

    def _believable(self, sighting: MemberObservation, now: float) -> MemberStatus:
        """Return the status to believe for the member at our address.

        If two agents claim a name, a leave under it may be that of the other one: then the server stays,
        unless the balancer calls it DOWN.
        """
        status = sighting.status
        if now >= self._rivals.get(sighting.member, -math.inf) + RIVAL_MEMORY:
            return status
        if status is MemberStatus.LEAVING:
            return next((s.status for s in self._servers.values() if s.member == sighting.member), status)
        return MemberStatus.FAILED if status is MemberStatus.LEFT else status

    def _look(self, view: PolicyInputs, now: float) -> dict[ServerKey, DrainReason]:
        """Judge all servers as of now; return those that get no new requests, and why."""
        staying = [
            server
            for server in self._servers.values()
            if server.is_staying and server.claim and not view.is_displaced(server.member, server.claim.host)
        ]
        blocked = {server.key for server in staying if server.is_moving and not _may_move(server, view)}
        self._replaced = self._find_replaced([s for s in staying if s.key not in blocked], view)
        blocked -= self._replaced.keys()
        backends: dict[str, list[TrackedServer]] = defaultdict(list)
        for server in self._listed():
            if server.key not in self._replaced:
                backends[server.backend].append(server)
        draining: dict[ServerKey, DrainReason] = {}
        last: set[ServerKey] = set()
        kept_lines: dict[ServerKey, Registration] = {}
        for servers in backends.values():
            lacking = max(0, self._config.min_backends - count_serving(servers, view, now))
            stops, kept = keep_last(servers, view, lacking, now)
            draining |= stops
            last |= kept
            for server in servers:
                server.agree(now, is_agreed=server.is_missing and doubt(server, view) is None)
                if server.listed and not server.is_staying and _keeps_line(server, view, now, lacking):
                    kept_lines[server.key] = server.listed
        self._last = frozenset(last)
        self._places = assign(staying, kept_lines, blocked, self._config.max_servers)
        return draining

    def _find_replaced(self, staying: list[TrackedServer], view: PolicyInputs) -> dict[ServerKey, str]:
        """Return the servers whose address now belongs to another server, with the name of the new owner.

        The new owner may be in any backend. It passes the old server's health check, because containers reuse
        addresses and ports.
        """
        owners: dict[tuple[str, int], list[TrackedServer]] = defaultdict(list)
        for server in staying:
            assert server.claim is not None, "a server that stays without a claim"
            owners[server.claim.address].append(server)
        replaced: dict[ServerKey, str] = {}
        for server in self._listed():
            line = server.listed
            assert line is not None, "a listed server without a line"
            if view.is_displaced(server.member, line.host) or not server.is_staying:
                others = (other.member for other in owners[line.address] if not _shares(server, other))
                owner = next(others, None) or view.successors.get((server.member, line.host))
            elif server.is_moving:
                new = (o for o in owners[line.address] if o.listed is None or o.is_moving)
                owner = next((other.member for other in new if other.backend != server.backend), None)
            else:
                owner = None
            replaced |= {server.key: owner} if owner else {}
        return replaced

    def _due(self, view: PolicyInputs) -> float:
        """Return when the file is to change, infinity if it is as it should be.

        Between two changes is half a second, so that a deploy of many servers costs a few. A newcomer waits
        for nothing else; who is gone gets no requests any more, and waits for others that go: half a second
        after a leave, after a failure until nobody is suspected. So hosts that die together go together. Only
        a server whose address another one has goes at once.
        """
        if self._replaced:
            return -math.inf
        changing = self._changing()
        if self._suspects(view):
            changing = [server for server in changing if not server.is_missing]
        since = min((-math.inf if s.is_staying else s.changed_at for s in changing), default=math.inf)
        quiet = min(self._config.quiet, self._config.at_most)
        has_instance = any(s.listed is None and s.claim and s.claim.instance for s in changing)
        return max(since, self._last_change) + quiet * (INSTANCE_SHARE if has_instance else 1.0)

    def _changing(self) -> list[TrackedServer]:
        """Return the servers whose lines are not as they should be."""
        lines = self._places.lines
        return [server for server in self._servers.values() if lines.get(server.key) != server.listed]

    def _apply(self, view: PolicyInputs, now: float) -> list[ChangeDetails]:
        """Change all lines that differ from their places; return the reasons."""
        accounts: list[ChangeDetails] = []
        for server in self._changing():
            line = self._places.lines.get(server.key)
            change = Change(server.member, *self._reason(server, line), *server.key[1:])
            said_by = () if server.status is MemberStatus.NONE else server.said_by
            health = view.health(server.key)
            accounts.append(ChangeDetails(change, said_by, now - server.changed_at, health))
            server.list(line, now)
        self._last_change = now
        return sorted(accounts, key=lambda account: account.change)

    def _reason(self, server: TrackedServer, line: Registration | None) -> tuple[Reason, str]:
        if line is not None:
            return (Reason.ARRIVED if server.listed is None else Reason.CHANGED), ""
        if server.key in self._replaced:
            return Reason.REPLACED, self._replaced[server.key]
        if server.is_gone:
            return (Reason.LEFT if server.status is MemberStatus.LEFT else Reason.WITHDRAWN), ""
        if server.is_missing:
            return (Reason.FAILED if server.status is MemberStatus.FAILED else Reason.ABSENT), ""
        return Reason.REPLACED, ""  # it announced a new address, and meanwhile another one took the old one

    def _next(self, view: PolicyInputs, now: float) -> float:
        """Return when something may be due, or when the balancer should be asked again."""
        due = self._due(view)
        times = [due if due > now else now + RECHECK]
        changed_at = max((server.changed_at for server in self._undecided(view)), default=None)
        if changed_at is not None:
            times.append(now + (RECHECK if now < changed_at + SURPRISE else SLOW_RECHECK))
        elif view.others_alive and view.is_isolated(now):
            times.append(now + SLOW_RECHECK)
        return min(times)

    def _suspects(self, view: PolicyInputs) -> list[str]:
        """Return the suspected members that are servers of ours."""
        ours = {server.member for server in self._servers.values()}
        return [member for member in view.suspects if member in ours]

    # --- for people

    def state(self, view: PolicyInputs, now: float) -> PolicyState:
        """Return the state as of the last `handle_timeout`, in words."""
        kept = [(server, reason) for server in self._listed() if (reason := self._kept(server, view, now))]
        if kept:
            is_surprising = any(now >= server.changed_at + SURPRISE for server, _ in kept)
            details = ",".join(sorted({why for _, why in kept}))
            return PolicyState(PolicyPhase.HELD if is_surprising else PolicyPhase.WAITING, details)
        if self._changing():
            return PolicyState(PolicyPhase.SETTLE)
        if self.moves:
            return PolicyState(PolicyPhase.WAITING, WaitReason.MOVING)
        if view.others_alive and view.is_isolated(now):
            return PolicyState(PolicyPhase.DEGRADED, WaitReason.ISOLATED)
        return PolicyState(PolicyPhase.OBSERVE if view.others_alive else PolicyPhase.EMPTY)

    @property
    def kept(self) -> tuple[str, ...]:
        """Members whose servers stay unchanged although gossip says otherwise, as of `handle_timeout`."""
        return tuple(
            sorted({s.member for s in self._listed() if s.is_missing or s.is_moving or s.key in self._last})
        )

    def notes(self, view: PolicyInputs, now: float) -> tuple[Note, ...]:
        """Return notes about individual members as of the last `handle_timeout`."""

        def note(key: ServerKey, topic: Topic, detail: str = "") -> Note:
            return Note(key[0], topic, detail, *key[1:])

        notes = [
            note(key, Topic.DRAINING) for key, why in self.draining.items() if why is not DrainReason.DRAINED
        ]
        notes += [Note(member, Topic.SUSPECT) for member in self._suspects(view)]
        notes += [note(key, Topic.DISPUTED, holder) for key, holder in self._places.disputed.items()]
        notes += [note(claim.key, Topic.MOVING, f"{claim.host} {claim.port}") for claim in self.moves]
        notes += [note(key, Topic.NO_ROOM) for key in self._places.turned_away]
        for server in self._listed():
            if reason := self._kept(server, view, now):
                notes.append(note(server.key, Topic.HELD, reason))
        return tuple(sorted(set(notes)))

    def _kept(self, server: TrackedServer, view: PolicyInputs, now: float) -> WaitReason | None:
        """Return why a server stays although gossip says otherwise, None if it does not."""
        if server.key in self._last:
            return WaitReason.LAST
        if not server.is_missing or server.key not in self._places.lines:
            return None
        if reason := doubt(server, view):
            return reason
        if certain_at(server, view) > now:
            return WaitReason.SILENT if view.health(server.key).is_down else WaitReason.UNCONFIRMED
        return WaitReason.LAST


def _shares(server: TrackedServer, other: TrackedServer) -> bool:
    """Return whether one process serves both backends, and its member has drained only that of `server`."""
    return server.member == other.member and server.status is MemberStatus.LEAVING


def _keeps_line(server: TrackedServer, view: PolicyInputs, now: float, lacking: int) -> bool:
    """Return whether a server whose member is not alive stays in the file for now.

    Where servers are `lacking`, no failure removes any: if HAProxy does not check them, all may run on beside
    agents that have died. A server whose member left stays in reserve for as long as its process runs,
    because its agent may have restarted alone.
    """
    if server.is_gone:
        return lacking > 0 and not is_abandoned(server, view)
    return lacking > 0 or server.agreed_since is None or certain_at(server, view) > now


def _may_move(server: TrackedServer, view: PolicyInputs) -> bool:
    """Return whether a server whose member announces another place may be moved there.

    It may not while the balancer may reach it at the old place and nothing answers at the new one: one forged
    message would send all traffic to a closed port.
    """
    claim = server.claim
    is_down = view.health(server.key).is_down
    return is_down or (claim is not None and (claim.host, claim.port) in view.answering)
