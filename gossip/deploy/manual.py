"""``gossip drain`` and ``gossip undrain``: the two halves of a deploy, for operators and systemd units.

A drain publishes a *hold*: a tag that keeps services out of rotation (see `gossip.drain.holds`). The hold
lasts until ``gossip undrain``. Unlike a deploy, a drain starts without queueing behind other hosts.

A service stays out of rotation as long as any hold covers it. A deploy has its own hold, so running
``gossip drain`` and ``gossip undrain`` during a deploy does not put the service back into rotation.
"""

from contextlib import suppress

from gossip.deploy.checks import Checks
from gossip.deploy.host import AgentLostError, DeployHost, Interrupted
from gossip.deploy.joined import blocking_join_problem
from gossip.deploy.outcome import FAILURES, DeployOutcome, Options, Result, RolloutError, as_error
from gossip.deploy.steps import Steps, reasons
from gossip.drain.hold_query import Verdict
from gossip.drain.holds import Hold, Kind, Phase, Target, holds_in, labels
from gossip.drain.targets import all_targets
from gossip.errors import ConfigError

REPUBLISH_TIME = 0.5
"""Seconds after which ``undrain --force`` checks that no deploy has published its hold again."""


async def drain(host: DeployHost, options: Options) -> DeployOutcome:
    """Take the host's services out of rotation, and leave them out.

    Raises:
        AgentLostError: the agent did not respond at the start.
        ConfigError: the host has no such service.
    """
    steps = await Steps.begin(host, options)
    await steps.choose()
    try:
        if await blocking_join_problem(steps):
            await steps.wait_for_join()
        join_problem = await blocking_join_problem(steps)
        hold = await _take_out(steps)
    except FAILURES as failure:
        drained: list[Target] = []
        with suppress(AgentLostError, Interrupted):
            await steps.own.publish(None)
            drained = await steps.drained_by_others()
        error = as_error(failure, Result.NOT_STARTED)
        return steps.outcome(error, f"{error}. Nothing was changed.", changed=False, drained=drained)
    if join_problem and not steps.confirmed_by:
        message = (
            f"the drain is not confirmed: {join_problem}. It applies once the agent has joined, until "
            f"'{hold.end_command}'. Run 'gossip doctor', or accept this with 'gossip drain --force'."
        )
        error = RolloutError(Result.NOT_STARTED, message)
        return steps.outcome(error, message, changed=False, drained=steps.targets)
    state = "drained except where it is a backend's only server" if hold.keeps_serving else "drained"
    message = f"{hold.services} {state}, until '{hold.end_command}'"
    return steps.outcome(None, message, changed=False, drained=steps.targets)


async def _take_out(steps: Steps) -> Hold:
    await steps.warn_without_balancers()
    hold = await steps.new_hold(Kind.DRAIN, Phase.DRAINING)
    running = await steps.drain(hold, steps.options.drain_timeout)
    assert running is not None  # only a deploy lets other hosts go first
    # The new hold replaces earlier drains of the same services, so that repeated drains do not fill the tags.
    holds = holds_in((await steps.own.view()).me.tags)
    earlier = [each for each in holds if each.kind is Kind.DRAIN and each.id != hold.id]
    await steps.own.publish(running, replacing=earlier, targets=steps.targets if earlier else ())
    await steps.confirm_running(running)
    return running


async def undrain(host: DeployHost, options: Options) -> DeployOutcome:
    """End the drains and failed deploys of the host's services, and wait until the services are in rotation.

    Raises:
        AgentLostError: the agent did not respond at the start.
        ConfigError: the host has no services.
    """
    steps = await Steps.begin(host, options)
    steps.enter("check")
    error = None
    try:
        await _choose_for_undrain(steps)
        message = await _bring_back(steps)
    except FAILURES as failure:
        error = as_error(failure, Result.UNCONFIRMED)
        message = str(error)
    drained = await steps.drained_by_others()
    if error is not None and drained:
        message += f". Still drained: {labels(drained)}."
    return steps.outcome(error, message, changed=False, drained=drained)


async def _choose_for_undrain(steps: Steps) -> None:
    """Set `steps.targets` to the services to undrain.

    A named service that is unknown is not an error. It may be a container that the agent will advertise once
    it is healthy.
    """
    options, tags = steps.options, (await steps.own.view()).me.tags
    own = all_targets(tags, options.role_tag)
    held = [target for hold in holds_in(tags) for target in hold.targets]
    if not (options.services or own or held):
        raise ConfigError(
            "this agent advertises no service: run 'gossip undrain' on the drained host, "
            "or end a 'gossip-lb drain' with 'gossip-lb undrain NAME'"
        )
    try:
        await steps.choose()
    except ConfigError as error:
        steps.say(str(error).partition(". ")[0])
        steps.targets = options.services
    # A held service may have been removed from the agent's configuration.
    stale = [target for target in held if Target(target.service) not in own]
    if stale and not options.services:
        await _release(steps, stale)
    if options.force:
        await _end_waiting_deploys(steps)


async def _end_waiting_deploys(steps: Steps) -> None:
    """End the deploys that have no turn yet, before the end of another deploy can give them one."""
    holds = holds_in((await steps.own.view()).me.tags)
    waiting = {hold.id for hold in holds if hold.is_waiting and hold.overlaps(steps.targets)}
    while remaining := [hold for hold in holds if hold.id in waiting and hold.phase is not Phase.RUNNING]:
        targets = [target for hold in remaining for target in hold.targets]
        await steps.own.publish(None, replacing=remaining, targets=targets)
        await steps.host.sleep(REPUBLISH_TIME)  # a deploy may have been changing its phase at that moment
        holds = holds_in((await steps.own.view()).me.tags)


async def _bring_back(steps: Steps) -> str:
    options, checks = steps.options, Checks(steps)
    await checks.learn_requests()
    deadline = steps.host.now() + options.up_timeout
    unready = list(steps.targets)
    while unready:
        ready = unready if options.no_wait else await checks.wait_for_ready(unready, deadline)
        await _release(steps, ready)
        unready = [target for target in unready if target not in ready]
    holds = [hold for hold in holds_in((await steps.own.view()).me.tags) if hold.is_out]
    held = {target: hold for target in steps.targets for hold in holds if hold.overlaps([target])}
    notes = [
        f"{t.text} stays drained by {hold.kind} {hold.id} ({hold.end_command})" for t, hold in held.items()
    ]
    # A drain or a failed deploy remains if it covers a whole service and the user named only one instance.
    if any(_may_end(hold, options) for hold in held.values()):
        raise RolloutError(Result.UNCONFIRMED, "; ".join(notes))
    targets = [target for target in steps.targets if target not in held]
    if targets and options.no_wait:
        notes.insert(0, f"{labels(targets)} no longer drained")
    elif targets:
        await steps.warn_without_balancers()
        poll = await steps.wait_until_used(targets, deadline)
        where = f"in rotation at {', '.join(steps.confirmed_by)}" if steps.confirmed_by else "advertised"
        if unused := poll.having(Verdict.WITHHELD) or ({} if steps.confirmed_by else poll.reports):
            where = f"advertised, but not in rotation everywhere ({reasons(unused)})"
        notes.insert(0, f"{labels(targets)} {where}")
    return "; ".join(notes) or "nothing is drained"


async def _release(steps: Steps, targets: list[Target]) -> None:
    holds = holds_in((await steps.own.view()).me.tags)
    ended = [hold for hold in holds if _may_end(hold, steps.options)]
    await steps.own.publish(None, replacing=ended, targets=targets)


def _may_end(hold: Hold, options: Options) -> bool:
    if hold.kind is Kind.DRAIN:
        return True
    return options.force if hold.is_in_progress else not options.keep_failed
