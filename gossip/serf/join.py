"""Joins a cluster through seeds (Serf `serf.go`, Join; agent `command.go`, startupJoin; docs/protocol 5.3).

A seed is the host name or address of an existing member. The node does no I/O, so a join attempt is a
dialogue with the driver:

1. The node emits `ResolveSeeds`, and the driver returns the addresses of the seeds.
2. The node emits `ContactSeed` for each address. The driver does a push/pull and reports the result.
3. After the first successful push/pull, the node broadcasts a join intent.
4. When all results are in, the node emits `JoinEnded`.

A retry-join repeats this until an attempt finds another member. After that, `gossip.serf.rejoin` is
responsible for reconnecting to missing members. It starts its own attempts through
`Join.rejoin_through_seeds`, and `gossip.serf.balancer_search` through `Join.search_through_seeds`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum, auto

from msgspec import Struct

from gossip.errors import LocalProtocolError
from gossip.serf.effects import ContactSeed, Effect, JoinEnded, ResolveSeeds
from gossip.serf.intents import Intents
from gossip.serf.roster import GONE, Roster
from gossip.serf.seeds import Seeds
from gossip.swim.timers import Deadlines, Timer
from gossip.wire.address import Address


class JoinDue(Timer, frozen=True, gc=False):
    """Timer for the next retry-join attempt."""


JOIN = JoinDue()
NO_ATTEMPT = 0
"""The attempt number with which a driver reports a lookup that the node has not requested."""
MAX_JOIN_ADDRESSES = 256
"""Maximum number of addresses that one attempt tries."""
MAX_CONTACTS = 8
"""Number of addresses that one attempt contacts concurrently, so that a dead seed does not block the rest."""
MAX_ATTEMPTS = 128
"""Maximum number of concurrent attempts. Each join command from a client starts one attempt."""
MAX_SEARCHES = 12
"""Number of concurrent automatic attempts at which a search for a load balancer starts no more.

A lookup or a connection that began while the load balancer was gone can hang for seconds after it is back.
"""


class Cause(Enum):
    """Why a join attempt was started."""

    COMMAND = auto()
    """A single join command."""
    RETRY = auto()
    """A retry-join, which is repeated until it finds another member."""
    RETURN = auto()
    """An automatic rejoin while this node has no live peers."""
    REUNION = auto()
    """An automatic rejoin while some members are missing, but others are alive."""
    SEARCH = auto()
    """An automatic rejoin while this node has live peers, but every load balancer is suspected or gone."""


CAUSES_WITH_PEERS = (Cause.REUNION, Cause.SEARCH)
"""The causes of attempts by a node that is still part of a cluster."""
REJOIN_CAUSES = (Cause.RETURN, *CAUSES_WITH_PEERS)
"""The causes of automatic rejoin attempts. They emit `JoinEnded` only when they complete a retry-join."""


class Attempt(Struct, eq=False):
    """The state of one join attempt: the addresses still to contact, and the results so far."""

    cause: Cause
    seeds: tuple[str, ...]
    replay: bool  # whether to deliver user events from before the join
    waiting: list[Address] = []
    open: int = 0  # push/pulls in progress
    contacted: int = 0
    others: int = 0  # contacted seeds that knew a member other than this node
    errors: list[str] = []  # one error for each seed that could not be resolved
    failures: dict[Address, str] = {}  # each address's error ("" if none), in order of contact


class Retry(Struct, eq=False):
    """The settings of a retry-join, and its number of failed attempts."""

    seeds: tuple[str, ...]
    interval: float
    max_attempts: int
    replay: bool
    attempts: int = 0  # failed attempts so far


class Join(Struct, eq=False):
    """Runs the join attempts of one node."""

    _seeds: Seeds
    _roster: Roster
    _intents: Intents
    _deadlines: Deadlines
    _emit: Callable[[Effect], None]
    _has_one_off_seeds: bool  # needs `check_names`. If false, a command's seeds count as configured.
    _attempts: dict[int, Attempt] = {}
    _last: int = 0
    _retry: Retry | None = None

    def begin(self, seeds: Iterable[str], *, replay: bool) -> int:
        """Start one attempt to join through `seeds`; return the attempt number that `JoinEnded` will carry.

        Raises:
            LocalProtocolError: too many attempts are in progress; nothing changed.
        """
        if len(self._attempts) >= MAX_ATTEMPTS:
            raise LocalProtocolError(f"cannot join: {MAX_ATTEMPTS} joins are already in progress")
        attempt = Attempt(Cause.COMMAND, tuple(seeds), replay=replay)
        if self._has_one_off_seeds:
            self._seeds.remember_one_off(attempt.seeds)
        return self._begin(attempt)

    def keep_trying(self, seeds: Iterable[str], *, replay: bool, interval: float, max_attempts: int) -> None:
        """Start a retry-join: try `seeds` now and every `interval` seconds until another member is found.

        After `max_attempts` failures, one final attempt is made. A `max_attempts` of 0 means no limit.
        """
        self._retry = Retry(tuple(seeds), interval, max_attempts, replay=replay)
        self._seeds.remember(self._retry.seeds)
        self.try_again()

    def try_again(self) -> None:
        """Start the next retry-join attempt, unless this node is leaving or all its seeds have expired."""
        assert self._retry is not None
        seeds = self._seeds.unexpired(self._retry.seeds, was_member=self._roster.has_had_company)
        has_expired = bool(self._retry.seeds) and not seeds
        if not self.is_over and not has_expired:
            self._begin(Attempt(Cause.RETRY, seeds, replay=self._retry.replay))

    def expected_names(self, contact: ContactSeed) -> tuple[str, ...]:
        """Return the members that `contact` may reach, or () for any agent. A command may reach any agent."""
        if self._attempts[contact.attempt].cause is Cause.COMMAND:
            return ()
        return self._seeds.expected_names(contact.to)

    @property
    def is_over(self) -> bool:
        """Whether this node is leaving, in which case no automatic attempts are started."""
        return self._intents.has_announced_leave

    def rejoin_through_seeds(self, seeds: tuple[str, ...], *, is_alone: bool, was_member: bool) -> None:
        """Start an automatic rejoin attempt through `seeds`, unless one is already in progress.

        `was_member` says that this node has been part of a cluster before. It has then missed user events
        while it was disconnected, so those are replayed. A new node that could not reach its seeds at first
        is treated like any other new node: the retry-join's `replay` setting decides.
        """
        if self._count_rejoins():
            return
        cause = Cause.RETURN if is_alone else Cause.REUNION
        replay = was_member or (self._retry is not None and self._retry.replay)
        self._begin(Attempt(cause, seeds, replay=replay))

    def search_through_seeds(self) -> None:
        """Start an automatic attempt to find a load balancer, even if earlier attempts are in progress."""
        seeds = self._seeds.unexpired(self._seeds.names(), was_member=True)
        if seeds and self._count_rejoins() < MAX_SEARCHES:
            cause = Cause.SEARCH if self._roster.count_alive() > 1 else Cause.RETURN
            self._begin(Attempt(cause, seeds, replay=True))

    def resolved(
        self, number: int, places: Mapping[str, tuple[Address, ...]], errors: Sequence[str], now: float
    ) -> None:
        """Continue attempt `number` now that its seeds are resolved.

        `places` maps each seed to its addresses. `errors` has a message for each seed that has no address.
        """
        self._seeds.resolved(places)
        attempt = self._attempts.get(number)
        if attempt is None:
            return
        attempt.errors += errors
        found = dict.fromkeys(to for addresses in places.values() for to in addresses)
        for to in self._skipped_addresses(attempt.cause):
            found.pop(to, None)
        if len(found) > MAX_JOIN_ADDRESSES:
            attempt.errors.append(
                f"Failed to join {len(found)} addresses: only {MAX_JOIN_ADDRESSES} are tried"
            )
        attempt.waiting = list(found)[:MAX_JOIN_ADDRESSES]
        self._contact_next(number, attempt, now)

    def contact_ended(self, number: int, to: Address, error: str, *, met_others: bool, now: float) -> bool:
        """Record the result of contacting `to`; return whether this contact made the node join a cluster.

        `error` is empty if the push/pull succeeded.
        """
        attempt = self._attempts.get(number)
        if attempt is None:
            return False
        had_met_others = attempt.others > 0
        attempt.open -= 1
        if error:
            attempt.failures[to] = error
        else:
            attempt.contacted += 1
            attempt.others += met_others
            self._seeds.answered(to, now)
            self._seeds.tie_one_off(to, self._possible_responders(to))
            # A node that still has live peers never left, so it needs no join intent. If every such node sent
            # one, the intents would flood a large cluster.
            if attempt.contacted == 1 and attempt.cause not in CAUSES_WITH_PEERS:
                self._intents.announce_join(now)
        self._contact_next(number, attempt, now)
        return attempt.others > 0 and not had_met_others and attempt.cause not in CAUSES_WITH_PEERS

    # --- helpers --------------------------------------------------------------------------------------------

    def _count_rejoins(self) -> int:
        return sum(attempt.cause in REJOIN_CAUSES for attempt in self._attempts.values())

    def _skipped_addresses(self, cause: Cause) -> Iterable[Address]:
        """Return the addresses of the live members that an attempt need not contact."""
        if cause is Cause.SEARCH:  # the replacement of a suspected load balancer may have its address
            live = (member for member in self._roster.notable.values() if member.status not in GONE)
            return (member.address for member in live if not member.is_balancer)
        return self._roster.addresses() if cause is Cause.REUNION else ()

    def _possible_responders(self, to: Address) -> list[str]:
        """Return the member at `to`. If no member advertises `to`, as behind NAT, return all live members."""
        live = [member for member in self._roster.notable.values() if member.status not in GONE]
        return [member.name for member in live if member.address == to] or [member.name for member in live]

    def _begin(self, attempt: Attempt) -> int:
        self._last += 1
        self._attempts[self._last] = attempt
        self._emit(ResolveSeeds(self._last, attempt.seeds))
        return self._last

    def _contact_next(self, number: int, attempt: Attempt, now: float) -> None:
        while attempt.waiting and attempt.open < MAX_CONTACTS:
            attempt.open += 1
            to = attempt.waiting.pop(0)
            attempt.failures[to] = ""
            self._emit(ContactSeed(number, to, attempt.replay))
        if not attempt.open:
            del self._attempts[number]
            self._end(number, attempt, now)

    def _end(self, number: int, attempt: Attempt, now: float) -> None:
        retry_in, gave_up = 0.0, False
        is_retry = attempt.cause is Cause.RETRY
        if attempt.cause is Cause.COMMAND and not attempt.contacted:
            self._seeds.forget_unanswered(attempt.seeds)
        elif attempt.cause is Cause.COMMAND and not self._has_one_off_seeds:
            self._seeds.remember(attempt.seeds)
        if attempt.cause is Cause.RETURN and attempt.others and JOIN in self._deadlines:
            self._deadlines.cancel(JOIN)  # this attempt succeeded, so the retry-join can stop
            is_retry = True
        if is_retry and not attempt.others:
            assert self._retry is not None
            self._retry.attempts += not attempt.contacted  # as in Serf, reaching only itself is not a failure
            gave_up = 0 < self._retry.max_attempts < self._retry.attempts
            if not gave_up:
                retry_in = self._retry.interval
                self._deadlines.set(JOIN, now + retry_in)
        if is_retry or attempt.cause is Cause.COMMAND:
            self._emit(
                JoinEnded(
                    number,
                    attempt.contacted,
                    (*attempt.errors, *filter(None, attempt.failures.values())),
                    attempt.others,
                    is_retry=is_retry,
                    retry_in=retry_in,
                    gave_up=gave_up,
                )
            )
