"""``gossip cancel``: asks the load balancers to cancel the waiting deploys of a service.

A deploy needs the consent of every load balancer, so one that has cancelled it is enough.
"""

from gossip.deploy.balancers import Poll
from gossip.deploy.host import DeployHost
from gossip.deploy.outcome import FAILURES, DeployOutcome, Options, Result, RolloutError, as_error
from gossip.deploy.steps import Steps, reasons
from gossip.drain.hold_query import Question, Verdict
from gossip.errors import ConfigError

TIMEOUT = 30.0
"""Seconds to wait until the cancelled deploys have ended. Each asks the load balancers every few seconds."""


async def cancel(host: DeployHost, options: Options) -> DeployOutcome:
    """Cancel the deploys of the one service in `options` that have not started their commands, on all hosts.

    Raises:
        AgentLostError: the agent did not respond at the start.
        ConfigError: no load balancer has such a service.
    """
    [target] = options.services
    if target.endpoint:
        raise ConfigError(f"the deploys of one instance cannot be cancelled: write only {target.service}")
    steps = await Steps.begin(host, options)
    steps.targets = options.services
    steps.enter("cancel")
    try:
        await steps.wait_for_join()
        poll, deadline = steps.poll(Question.CANCEL, steps.targets), host.now() + TIMEOUT
        while poll.pending and not poll.having(Verdict.YES) and host.now() < deadline:
            await poll.ask(await steps.own.view())
        message = _message(poll, target.service)
    except FAILURES as failure:
        error = as_error(failure, Result.UNCONFIRMED)
        return steps.outcome(error, str(error), changed=False, drained=())
    steps.confirmed_by = tuple(poll.having(Verdict.YES))
    return steps.outcome(None, message, changed=False, drained=())


def _message(poll: Poll, service: str) -> str:
    """Return what is true now, or raise the reason why nothing is confirmed."""
    for report in poll.having(Verdict.YES).values():
        return f"{service}: {report.reason}"
    if poll.pending:
        raise RolloutError(Result.UNCONFIRMED, f"not confirmed after {TIMEOUT:g} s ({reasons(poll.pending)})")
    if not poll.reports:
        advice = "run 'gossip undrain --force' on each waiting host"
        raise RolloutError(
            Result.UNCONFIRMED, f"no load balancer that can cancel deploys is running: {advice}"
        )
    known = ", ".join(sorted({backend for report in poll.reports.values() for backend in report.backends}))
    raise ConfigError(f"no load balancer has a service {service!r}: they have {known or 'none'}")
