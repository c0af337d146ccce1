"""The balancer's own word on a server, besides gossip's on its member.

Gossip hears the agent, the balancer checks the server itself. A checked server is removed because its agent
has failed only if both agree; see `lb.policy.rules`.
"""

from collections.abc import Mapping
from enum import StrEnum

from lb.policy.plan import ServerKey


class Health(StrEnum):
    """The balancer's verdict on one server at its address in the plan."""

    UP = "UP"
    DRAINED = "UP, drained"  # its checks pass, and it gets no new requests
    IDLE = "unknown, drained"  # the same without a verdict: it has no check, or none has ended yet
    EXCLUDED = "UP, excluded"  # gets no requests even if we end our drain: weight 0, or an external drain
    DOWN = "DOWN"  # by its checks, or because it has requests and answers nothing
    REFUSED = "DOWN, refused"  # the same, and its host refuses connections: the process is gone
    UNCHECKED = "no check"  # the balancer does not check it, so it cannot know
    UNKNOWN = "unknown"  # no answer, not checked yet, or the address differs

    @property
    def is_up(self) -> bool:
        """Whether its checks pass; somebody may have drained it all the same."""
        return self in (Health.UP, Health.DRAINED, Health.EXCLUDED)

    @property
    def is_drained(self) -> bool:
        """Whether it gets no new requests because somebody said so."""
        return self in (Health.DRAINED, Health.IDLE, Health.EXCLUDED)

    @property
    def is_down(self) -> bool:
        """Whether it gets no requests because of its checks."""
        return self in (Health.DOWN, Health.REFUSED)


HealthByServer = Mapping[ServerKey, Health]
"""The balancer's verdict by server; one that is missing is `Health.UNKNOWN`."""
