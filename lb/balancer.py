"""What the decisions need from a load balancer, so that any kind can be driven by them.

`lb.controller` knows only this; `lb.haproxy.balancer` is HAProxy.
"""

from collections.abc import Collection, Mapping
from typing import Protocol

from lb.policy.health import Health
from lb.policy.plan import Plan, Server


class Balancer(Protocol):
    """A load balancer whose servers are the members of a cluster.

    One task calls the methods, one at a time; the next decision waits for their end. A method that raises is
    called again after a pause, with what is right by then.
    """

    async def apply(self, plan: Plan) -> None:
        """Bring `plan` into effect, now or soon; servers that were drained stay so."""
        ...

    async def drain(self, servers: Collection[Server]) -> None:
        """Send no new requests to `servers`, and new requests to all others again."""
        ...

    async def healths(self) -> Mapping[Server, Health]:
        """Return what the balancer's own checks say about its servers; one that is missing is unknown.

        A server whose member has failed is removed when it is `Health.DOWN`, half a minute later if it
        refuses no connection, or after a minute if it is `Health.UNCHECKED`. While it is unknown, it stays.
        """
        ...
