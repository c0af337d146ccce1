"""Keeps a load balancer's servers in sync with the members of a gossip cluster.

Use `run_balancer` to drive any `Balancer` from your own program. The `gossip-lb` command drives HAProxy, and
is built in `lb.daemon.daemon`. Only the names exported here are public. The submodules may change.
"""

from typing import TYPE_CHECKING

from gossip._lazy import forward, listing

if TYPE_CHECKING:
    from lb.balancer import Balancer
    from lb.embed import run_balancer
    from lb.policy.health import Health
    from lb.policy.plan import Backend, Plan, PlanConfig, Server
    from lb.policy.server_set import SettleConfig

__all__ = ["Backend", "Balancer", "Health", "Plan", "PlanConfig", "Server", "SettleConfig", "run_balancer"]

__dir__ = listing(globals(), __all__)
__getattr__ = forward(
    __name__,
    {
        "Balancer": "lb.balancer",
        "Health": "lb.policy.health",
        "SettleConfig": "lb.policy.server_set",
        "run_balancer": "lb.embed",
    }
    | dict.fromkeys(("Backend", "Plan", "PlanConfig", "Server"), "lb.policy.plan"),
)
