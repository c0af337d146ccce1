"""Stops a deploy or drain on a host whose agent cannot join its cluster.

Such an agent knows no load balancer, but HAProxy may still have the host's servers from its previous run.
"""

from gossip.deploy.outcome import Result, RolloutError
from gossip.deploy.steps import Steps


async def require_joined(steps: Steps) -> None:
    """Raise `RolloutError` if the agent knows no load balancer because it cannot join its seeds."""
    if steps.balancers.versions or steps.options.force:
        return
    view = await steps.own.view()
    if view.join_problem:
        advice = "Run 'gossip doctor', or deploy without a drain with 'gossip deploy --force'"
        raise RolloutError(Result.NOT_STARTED, f"cannot drain: {view.join_problem}. {advice}")
