"""Detects that a drain cannot be confirmed, because the host's agent cannot join its cluster.

Such an agent knows no load balancer, but HAProxy may still have the host's servers from its previous run.
"""

from gossip.deploy.host import CheckScope, MemberView
from gossip.deploy.skips import NO_SKIPS
from gossip.deploy.steps import Steps
from gossip.drain.targets import endpoints


async def blocking_join_problem(steps: Steps) -> str:
    """Return why the agent cannot join, or "" if the command may succeed anyway."""
    if steps.balancers.known or steps.options.force:
        return ""
    view = await steps.own.view()
    if view.join_problem and await _may_have_requests(steps, view.me):
        return view.join_problem
    return ""


async def _may_have_requests(steps: Steps, me: MemberView) -> bool:
    for target in steps.targets:
        found = endpoints(me.tags, me.host, [target])
        if not found:  # only the load balancers know the port
            return True
        for endpoint in found:
            if steps.host.listener(endpoint):  # with a full accept queue, the probe would time out
                return True
            result = await steps.host.probe(endpoint, "", {}, 0.0, CheckScope.FIRST_RESPONSE, NO_SKIPS)
            if not result.problem:
                return True
    return False
