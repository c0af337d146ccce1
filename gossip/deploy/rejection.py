"""Drains the services of a release that ``gossip ready --remember`` has rejected.

An orchestrator stops a container only after several failed health checks. Until then, the container has the
hold of a failed deploy. The hold is a fallback, so a backend never loses its last server.
"""

from gossip.deploy.deploy import MAX_REASON
from gossip.deploy.host import DeployHost
from gossip.deploy.outcome import Options
from gossip.deploy.own_hold import OwnHold, has_room
from gossip.drain.holds import REJECTION_ID, Hold, Kind, Phase, holds_in
from gossip.drain.targets import choose_targets
from gossip.text.phrases import shortened


async def drain_rejected(host: DeployHost, options: Options, reason: str) -> None:
    """Publish the hold, if the agent's tags have room for it.

    Raises:
        AgentLostError: the agent does not respond.
        ConfigError: the agent no longer advertises the services.
    """
    own = OwnHold(host)
    me = (await own.view(timeout=0.0)).me
    chosen = choose_targets(me.tags, me.host, options.services, options.role_tag)
    targets = tuple(dict.fromkeys(chosen.values()))
    hold = Hold(REJECTION_ID, Kind.DEPLOY, Phase.FAILED, int(host.wall_time() * 1000), targets)
    if has_room(me.tags, hold):
        await own.publish(hold.failed(shortened(reason, MAX_REASON), is_fallback=True))


async def end_rejection(host: DeployHost, timeout: float) -> None:  # noqa: ASYNC109 - no event loop
    """Remove the hold of an earlier rejection, so that a new soak gets requests.

    Raises:
        AgentLostError: the agent has not responded for `timeout` seconds.
    """
    own = OwnHold(host)
    for hold in holds_in((await own.view(timeout)).me.tags):
        if hold.id == REJECTION_ID:
            await own.publish(None, replacing=[hold], targets=hold.targets)
