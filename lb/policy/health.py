"""A server's health according to the load balancer.

Gossip monitors the agent, whereas the load balancer checks the server itself. If a server has a health
check, the failure of its agent does not remove it: the health check must report the server as DOWN too.
See `lb.policy.rules`.
"""

from collections.abc import Mapping
from enum import StrEnum


class Health(StrEnum):
    """The load balancer's health status for one server, at the address that the server has in the plan."""

    UP = "UP"
    DRAINED = "UP, drained"  # the health check passes, and the server gets no new requests
    IDLE = "unknown, drained"  # drained, and there is no health check or no result yet
    EXCLUDED = "UP, excluded"  # gets no requests even if we undrain it: weight 0, or an external drain
    DOWN = "DOWN"  # the health check fails, or the server accepts requests but responds to none of them
    REFUSED = "DOWN, refused"  # DOWN, and the host refuses connections, so the process is gone
    UNCHECKED = "no check"  # the server has no health check
    UNKNOWN = "unknown"  # the load balancer did not respond, has no result yet, or uses another address

    @property
    def is_up(self) -> bool:
        """Whether the health check passes. The server may still be drained."""
        return self in (Health.UP, Health.DRAINED, Health.EXCLUDED)

    @property
    def is_drained(self) -> bool:
        """Whether the server gets no new requests because it was drained or excluded."""
        return self in (Health.DRAINED, Health.IDLE, Health.EXCLUDED)

    @property
    def is_down(self) -> bool:
        """Whether the server gets no requests because it is unhealthy."""
        return self in (Health.DOWN, Health.REFUSED)


HealthByServer = Mapping[tuple[str, str, str], Health]
"""The health status of each server, by `lb.policy.plan.ServerKey`. A missing server is `Health.UNKNOWN`."""
