"""Holds: who keeps a host's services out of rotation, and how far that work has come.

A hold is a tag of the member whose services it covers, so every agent relays it, Serf included::

    hold.k3x9ab = deploy running 1798257470123 1 shop api=8001

The value has the kind, the phase, the start time in milliseconds since 1970, the number of the current claim
for a turn (see `gossip.drain.turns`), and the targets. A deploy goes through these phases::

    waiting <-> claiming -> draining -> running -> checking -> (the hold ends)
                                           |          |
                                           +----------+-> failed

The ID of a deploy ends with the name of its release, if it has one: ``hold.k3x9ab:v42``. If there is room, a
failed hold has a second tag with the reason, such as ``why.k3x9ab = the command exited with 1``.

A deploy that has failed only because of a health check leaves a *fallback*: its servers may serve while their
backend has no other server. Such a hold has the claim number 0.

``gossip drain`` begins with draining, and stays in running until ``gossip undrain``. Load balancers send no
requests to the targets in the phases draining, running and failed. While a whole service is held in these
phases, its tag is also renamed (`gossip.drain.protocol.out_name`) for load balancers that know no holds.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.protocol import in_name, out_name
from gossip.serf.tags import HOLD, SERVICE
from gossip.text.shell import command_line

REASON = "why."
"""The prefix of the tag that says why a deploy has failed. The hold's ID follows, without the release."""
EXEMPT = "exempt."
"""The prefix of the tag with `Hold.exempt`. The hold's ID follows, without the release."""
RELEASE_SEPARATOR = ":"
ROLE_PREFIX = "@"
"""Marks a target that is a role tag. It stands for the server that the member has by its role and port."""
SERVING_MARK = "!"
"""Follows the phase if a target keeps serving, because it is the only server of its backend."""
FALLBACK_CLAIM = 0
"""Replaces the number of the claim in the tag of a fallback. Claims begin at 1."""
REJECTION_ID = "soak"
"""The ID of the hold that ``gossip ready --remember`` leaves after a failed soak."""
UNCHECKED_ID = "unchecked"
"""The ID of the hold with which a new container waits for ``gossip admit``."""
MAX_DIGITS = 15


class Kind(StrEnum):
    """The command that created a hold."""

    DEPLOY = "deploy"
    DRAIN = "drain"


class Phase(StrEnum):
    """How far the owner of a hold has come."""

    WAITING = "waiting"  # for a turn
    CLAIMING = "claiming"  # the turn seems free, and the load balancers have yet to confirm that
    DRAINING = "draining"  # for the requests in flight
    RUNNING = "running"  # the command runs; after ``gossip drain``, the operator works
    CHECKING = "checking"  # for a fresh health check, and for the soak
    FAILED = "failed"  # the deploy has failed, or its process has died


class Target(NamedTuple):
    """A service, or one instance of it."""

    service: str  # or `ROLE_PREFIX` and the name of the role tag
    endpoint: str = ""  # ``PORT`` or ``HOST:PORT``; "" for all instances

    def __str__(self) -> str:
        """Return the target as it is written in a hold."""
        return f"{self.service}={self.endpoint}" if self.endpoint else self.service

    @property
    def label(self) -> str:
        """The target's name for operators."""
        return str(self).removeprefix(ROLE_PREFIX)

    @property
    def text(self) -> str:
        """The target in a sentence. A host knows no name for the server that its role tag stands for."""
        return "the server" if self.is_role else str(self)

    @property
    def is_role(self) -> bool:
        """Whether the target is the server that the member has by its role tag."""
        return self.service.startswith(ROLE_PREFIX)

    @property
    def tag(self) -> str:
        """The name of the tag that advertises the target while it is in rotation."""
        return self.service.removeprefix(ROLE_PREFIX) if self.is_role else SERVICE + self.service

    def includes(self, other: "Target") -> bool:
        """Return whether every server of `other` is also a server of this target."""
        return self.service == other.service and self.endpoint in ("", other.endpoint)


class Hold(Struct, frozen=True):
    """One deploy or drain of some services of one member."""

    id: str
    kind: Kind
    phase: Phase
    since: int  # milliseconds since 1970, by the clock of the member's host
    targets: tuple[Target, ...]
    claim: int = 1
    keeps_serving: bool = False  # the owner has announced that a target has no server to replace it
    reason: str = ""  # why the deploy has failed, if that is known
    exempt: tuple[str, ...] = ()  # the services without a default check (`gossip.deploy.default_check`)

    @property
    def release(self) -> str:
        """The name of the release that the deploy installs, or "". Any member may have written it."""
        return self.id.partition(RELEASE_SEPARATOR)[2]

    @property
    def tag(self) -> str:
        """The name of the hold's tag."""
        return HOLD + self.id

    @property
    def value(self) -> str:
        """The value of the hold's tag."""
        phase = self.phase + (SERVING_MARK if self.keeps_serving else "")
        return " ".join(map(str, (self.kind, phase, self.since, self.claim, *self.targets)))

    @property
    def tags(self) -> dict[str, str]:
        """The hold's tag, and the tags with its reason and its exempt services if it has any."""
        details = {REASON: self.reason, EXEMPT: " ".join(self.exempt)}
        tags = {_detail_tag(prefix, self.id): value for prefix, value in details.items() if value}
        return {self.tag: self.value, **tags}

    @property
    def is_waiting(self) -> bool:
        """Whether the hold belongs to a deploy that has no turn yet."""
        return self.phase in (Phase.WAITING, Phase.CLAIMING)

    @property
    def is_out(self) -> bool:
        """Whether load balancers should keep requests away from the targets."""
        return self.phase in (Phase.DRAINING, Phase.RUNNING, Phase.FAILED)

    @property
    def forbids_traffic(self) -> bool:
        """Whether a target may not even serve as the last server of its backend, unless `is_fallback`."""
        return self.phase in (Phase.RUNNING, Phase.FAILED) and not self.keeps_serving

    @property
    def is_fallback(self) -> bool:
        """Whether the deploy has failed only because of a health check."""
        return self.phase is Phase.FAILED and self.claim == FALLBACK_CLAIM

    @property
    def is_in_progress(self) -> bool:
        """Whether the hold belongs to a deploy whose process should be running."""
        return self.kind is Kind.DEPLOY and self.phase is not Phase.FAILED

    @property
    def services(self) -> str:
        """The targets, as a list for operators."""
        return labels(self.targets)

    @property
    def end_command(self) -> str:
        """The command that ends the hold. An operator must run it on the member's host."""
        force = ["--force"] if self.is_in_progress else []
        named = () if any(target.is_role for target in self.targets) else self.targets
        services = [word for target in named for word in ("--service", target)]
        return command_line("gossip", "undrain", *force, *services)

    def includes(self, target: Target) -> bool:
        """Return whether the hold covers every server of `target`."""
        return any(own.includes(target) for own in self.targets)

    def overlaps(self, targets: Iterable[Target]) -> bool:
        """Return whether the hold covers any server of `targets`."""
        return any(own.includes(other) or other.includes(own) for other in targets for own in self.targets)

    def in_phase(self, phase: Phase) -> "Hold":
        """Return the hold in another phase. Each new claim gets a new number."""
        is_new_claim = self.phase is Phase.WAITING and phase is Phase.CLAIMING
        return replace(self, phase=phase, claim=self.claim + is_new_claim)

    def failed(self, reason: str, *, is_fallback: bool = False) -> "Hold":
        """Return the hold of a deploy that has failed."""
        claim = FALLBACK_CLAIM if is_fallback else self.claim
        return replace(self, phase=Phase.FAILED, reason=reason, claim=claim)

    def without(self, targets: Iterable[Target]) -> "Hold | None":
        """Return the hold without the servers of `targets`, or None if it covers nothing else."""
        released = tuple(targets)
        rest = tuple(own for own in self.targets if not any(each.includes(own) for each in released))
        return replace(self, targets=rest) if rest else None

    def abandoned(self) -> "Hold | None":
        """Return what becomes of the hold of a deploy whose process has died, or None if the hold ends.

        Before the command has started, nothing has changed. Afterwards, nobody knows what the service runs.
        """
        if not self.is_in_progress:
            return self
        return self.in_phase(Phase.FAILED) if self.phase in (Phase.RUNNING, Phase.CHECKING) else None


def labels(targets: Iterable[Target]) -> str:
    """Return `targets` as a list for operators."""
    return ", ".join(target.text for target in targets)


def owner_event(hold_id: str) -> str:
    """Return the user event to which the owner of a hold subscribes.

    The subscription shows that it is alive.
    """
    return HOLD + hold_id


def holds_in(tags: Mapping[str, str]) -> list[Hold]:
    """Return the holds among a member's tags, oldest first. Tags that cannot be parsed are not holds."""
    holds = []
    for tag, value in tags.items():
        if tag.startswith(HOLD) and (hold := _parse(tag.removeprefix(HOLD), value)) is not None:
            reason, exempt = (tags.get(_detail_tag(prefix, hold.id), "") for prefix in (REASON, EXEMPT))
            holds.append(replace(hold, reason=reason, exempt=tuple(exempt.split())))
    return sorted(holds, key=lambda hold: (hold.since, hold.id))


def with_holds(tags: Mapping[str, str], holds: Iterable[Hold]) -> dict[str, str]:
    """Return `tags` with exactly these holds, and with the tag of each service renamed as they require.

    A service that was drained without room for a hold keeps its name.
    """
    before, after = holds_in(tags), list(holds)
    replaced = {tag for hold in before for tag in hold.tags}
    result = {tag: value for tag, value in tags.items() if tag not in replaced}
    out = out_tags(after)
    for tag in out & result.keys():
        result[out_name(tag)] = result.pop(tag)
    for tag in out_tags(before) - out:
        if out_name(tag) in result:
            result.setdefault(tag, result.pop(out_name(tag)))
    return result | {tag: value for hold in after for tag, value in hold.tags.items()}


def with_abandoned(tags: Mapping[str, str], hold: Hold) -> dict[str, str]:
    """Return `tags` as they must be once the process that owns `hold` has died."""
    holds = (each.abandoned() if each.id == hold.id else each for each in holds_in(tags))
    return with_holds(tags, [each for each in holds if each is not None])


def out_tags(holds: Iterable[Hold]) -> set[str]:
    """Return the usual names of the tags of the services that `holds` keep out as a whole."""
    return {target.tag for hold in holds if hold.is_out for target in hold.targets if not target.endpoint}


def advertised(tags: Mapping[str, str]) -> dict[str, str]:
    """Return `tags` under the names that they have in rotation. The usual name wins over the other one."""
    return {in_name(tag): value for tag, value in tags.items() if in_name(tag) != tag} | {
        tag: value for tag, value in tags.items() if in_name(tag) == tag
    }


def _detail_tag(prefix: str, hold_id: str) -> str:
    return prefix + hold_id.partition(RELEASE_SEPARATOR)[0]


@lru_cache(maxsize=1024)
def _parse(hold_id: str, value: str) -> Hold | None:
    match value.split(" "):
        case [kind, marked_phase, since, claim, *words] if words and _is_number(since) and _is_number(claim):
            phase = marked_phase.removesuffix(SERVING_MARK)
        case _:
            return None
    if kind not in tuple(Kind) or phase not in tuple(Phase):
        return None
    targets = tuple(Target(*word.split("=", 1)) for word in words)
    return Hold(hold_id, Kind(kind), Phase(phase), int(since), targets, int(claim), phase != marked_phase)


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS
