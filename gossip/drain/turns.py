"""Turns: which deploys of a backend may proceed, decided without a leader.

Every load balancer sees the same holds, and orders the deploys by start time, then by member name. A deploy
may proceed if fewer than ``max_unavailable`` deploys have started or are ahead of it.

The order alone is not safe, because gossip can deliver a later hold before an earlier one. So a deploy first
*claims* its turn in its hold, and then asks every load balancer to confirm the claim. A load balancer
confirms only after it has seen the claim, and it counts all other claims as started deploys. Of two deploys
that compete for the last turn, the load balancer therefore rejects at least one. The later deploy withdraws
its claim, and the earlier one keeps it, so the earliest deploy always proceeds in the end.

The deploys of unhealthy hosts come before all others in the order. Load balancers may disagree about a host's
health. That cannot break the limit, because the claims are counted whatever their order.

A partition can hide a claim. The limit therefore holds only while the hosts share a load balancer.
"""

from collections.abc import Iterable
from enum import Enum, IntEnum, auto
from typing import NamedTuple

from gossip.drain.holds import Hold, Phase

DEFAULT_MAX_UNAVAILABLE = "25%"
MAX_DIGITS = 6


class Condition(IntEnum):
    """How well a host serves in one backend. The host with the lower value deploys first."""

    FAILED = -1  # it is out, and a deploy has failed there; only the order of turns tells this from `OUT`
    OUT = 0  # none of its servers gets requests: they are DOWN, or their deploy has failed
    FAILING = 1  # it still gets requests, but many of them fail, or some of its servers are out
    HEALTHY = 2

    @property
    def is_unhealthy(self) -> bool:
        """Whether the host is out or failing."""
        return self is not Condition.HEALTHY


class Deploy(NamedTuple):
    """A hold, and the name and the condition of the member that has it."""

    member: str
    hold: Hold
    condition: Condition = Condition.HEALTHY

    @property
    def position(self) -> tuple[Condition, int, str, str]:
        """The position of the deploy in the queue. The lowest goes first."""
        return self.condition, self.hold.since, self.member, self.hold.id


class Turn(Enum):
    """What a deploy that has not started should do."""

    FREE = auto()  # claim the turn; if it is claimed already, proceed
    TAKEN = auto()  # wait without a claim
    CONTESTED = auto()  # keep the claim: later deploys are in the way, and will withdraw theirs


def turn(deploy: Deploy, others: Iterable[Deploy], limit: int) -> tuple[Turn, list[Deploy]]:
    """Return what `deploy` should do, and the deploys that it waits for.

    `others` are the holds that compete with it, of which at most `limit` may be in progress at a time.
    """
    rivals = [other for other in others if other.hold.is_in_progress and other != deploy]
    ahead = [r for r in rivals if not r.hold.is_waiting or r.position < deploy.position]
    if len(ahead) >= limit:
        return Turn.TAKEN, sorted(ahead, key=lambda other: other.position)
    later_claims = [r for r in rivals if r.hold.phase is Phase.CLAIMING and r.position > deploy.position]
    if deploy.hold.phase is Phase.CLAIMING and len(ahead) + len(later_claims) >= limit:
        return Turn.CONTESTED, later_claims
    return Turn.FREE, []


def parse_max_unavailable(text: str) -> tuple[int, bool]:
    """Return the number in a ``max_unavailable`` setting, and whether it is a percentage.

    Raises:
        ValueError: `text` is not a positive number or percentage.
    """
    digits = text.strip().removesuffix("%").rstrip()
    is_percentage = digits != text.strip()
    is_number = digits.isascii() and digits.isdigit() and len(digits) <= MAX_DIGITS
    if not is_number or int(digits) < 1 or (is_percentage and int(digits) > 100):
        raise ValueError(f"{text[:20]!r} is not a number of deploys or a percentage: write 2 or 25%")
    return int(digits), is_percentage


def deploy_limit(max_unavailable: str, hosts: int) -> int:
    """Return how many deploys may be in progress in a backend of so many hosts. It is at least 1."""
    number, is_percentage = parse_max_unavailable(max_unavailable)
    return max(1, hosts * number // 100) if is_percentage else number
