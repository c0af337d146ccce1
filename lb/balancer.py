"""The interface between gossip-lb's decisions and a load balancer of any kind.

`Balancer` is what a program must implement for `lb.run_balancer`. `DrainingBalancer` adds what is needed to
answer members that wait for a drain. `lb.haproxy.balancer` implements `DrainingBalancer` for HAProxy.
`lb.embed` has an adapter that turns any `Balancer` into a `DrainingBalancer`.
"""

from collections.abc import Collection, Mapping
from typing import Protocol

from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.holds import HeldServers
from lb.policy.plan import Plan, Server
from lb.policy.view import ServerName, WorkerView


class Balancer(Protocol):
    """A load balancer whose servers are the members of a cluster.

    The methods are called one at a time. If a method raises an exception, it is called again after a backoff,
    with the arguments that are current then.
    """

    async def apply(self, plan: Plan) -> None:
        """Make `plan` take effect, now or soon. Servers that were drained must stay drained."""
        ...

    async def drain(self, servers: Collection[Server]) -> None:
        """Send no new requests to `servers`, and send requests to all other servers again."""
        ...

    async def healths(self) -> Mapping[Server, Health]:
        """Return the results of the load balancer's health checks. A missing server is `Health.UNKNOWN`.

        The result decides when the server of a failed member is removed. A `Health.DOWN` server is removed at
        once if it refuses connections or its host has vanished, and otherwise after 30 s.
        A `Health.UNCHECKED` server is removed after 60 s. Any other server stays.
        """
        ...


class DrainingBalancer(Balancer, Protocol):
    """A load balancer that can report on its drains. Several tasks call its methods at the same time."""

    async def disable(self, held: HeldServers) -> None:
        """Block all requests to the drained servers in `held`, even from clients with a sticky session.

        A server that is no longer held must pass a new health check before it gets requests, unless no other
        server of its backend is in rotation.
        """
        ...

    async def mark_down(self, servers: Collection[ServerName]) -> None:
        """Treat these drained servers as DOWN until their next health checks pass."""
        ...

    @property
    def error_rates(self) -> ErrorRates:
        """The responses that clients have received, up to the last `view` or later."""
        ...

    async def view(
        self, *, newer_than: float | None = None, backends: Collection[str] | None = None
    ) -> WorkerView | None:
        """Return what the load balancer is doing with each server, or None if it does not respond.

        The view is read after `newer_than` on Trio's clock, by default after this call. With `backends`, the
        servers of other backends may be older.
        """
        ...

    async def wait_while_quiet(self) -> None:
        """Wait for some seconds while no request arrives and no server changes. It may return at once."""
        ...
