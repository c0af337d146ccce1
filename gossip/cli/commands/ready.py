"""``gossip ready`` and ``admit``: the flags. `gossip.deploy.ready` has the procedure."""

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from gossip.agent.supervised.waiting import waiting_reason
from gossip.cli.commands.deploy import ID_BYTES, duration_option, path_option, target_options
from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import report_progress
from gossip.cli.program import DONE
from gossip.cli.rpc_options import agent_options
from gossip.errors import CommandFailedError, GossipError, os_reason
from gossip.ipc.client import Client
from gossip.text.escape import one_line

if TYPE_CHECKING:
    from gossip.deploy.host import DeployHost
    from gossip.deploy.outcome import Options

MAX_NETWORK_PROBLEMS = 2


@documented(
    "gossip ready --wait 60s --soak 30s",
    "gossip ready --service web=172.18.0.5:8000",
    "# As a container's health check",
    "gossip ready --remember",
    exit_codes={
        0: "Every load balancer has the services in rotation.",
        1: "Not ready, or the agent cannot be reached. The last line says why.",
        75: "The services pass their check, but Compose's update script has not admitted this container yet.",
    },
)
@click.command(cls=SerfCommand)
@duration_option("--wait", "0s", "How long to wait. --check always gets 3s, and the load balancers get 5s.")
@duration_option(
    "--soak", "0s", "Then watch the services for this long, and fail if they do worse than their peers."
)
@path_option("Also require that GET PATH returns 2xx or 3xx, as in 'gossip deploy'. Repeatable.")
@click.option(
    "--remember",
    is_flag=True,
    help="After the first success, test only the services' ports and the first status of --check, "
    "until the container or the "
    "machine restarts. An outage of the load balancers then fails no health check. A failed soak is "
    "remembered for five minutes, and drains the services until the next soak, except for a last server.",
)
@target_options
@agent_options
def ready(*, wait: float, remember: bool, rpc_addr: str, rpc_auth: str, **flags: Any) -> int:  # noqa: ANN401
    """Succeed if every load balancer has this member's services in rotation.

    Without --remember, the command changes nothing. On a load balancer that has no services of its own, it
    succeeds once the load balancer has joined another member.
    """
    from gossip.deploy.host import AgentLostError
    from gossip.deploy.outcome import AWAITS_ADMISSION, Options, Result, RolloutError
    from gossip.deploy.ready import ready
    from gossip.deploy_host.real_host import RealHost  # `gossip --help` must not pay for these
    from gossip.drain.targets import parse_target
    from gossip.ipc.address import parse_agent_address

    parse_agent_address(rpc_addr)  # a malformed address is an invalid flag, not a reason to wait
    services = tuple(map(parse_target, flags.pop("service")))
    options = Options(id=os.urandom(ID_BYTES).hex(), services=services, up_timeout=wait, **flags)
    host = RealHost((rpc_addr, rpc_auth), options.id, report_progress, None)
    try:
        if remember:
            message = host.run(_ready_once(host, options, rpc_addr))
        else:
            message = host.run(ready(host, options)).message
    except RolloutError as error:
        if error.exit_code == AWAITS_ADMISSION:
            report_progress(f"not ready: {one_line(str(error))}")
            return AWAITS_ADMISSION
        is_local = error.result is Result.UNHEALTHY
        causes = [] if is_local else _network_problems(rpc_addr, rpc_auth)
        raise CommandFailedError("; ".join([f"not ready: {error}", *causes])) from None
    except AgentLostError as error:
        reason = waiting_reason(rpc_addr) or f"the agent does not respond: {error}"
        raise CommandFailedError(f"not ready: {reason}") from None
    click.echo(f"ready: {one_line(message)}")
    return DONE


@documented("gossip admit --wait 60s --check / --soak 10s --replaces 059bc99e44ed")
@click.command(cls=SerfCommand, params=list(ready.params))
@click.option(
    "--replaces",
    metavar="NAME",
    multiple=True,
    help="Move this old container's sticky clients away during the soak. Repeatable.",
)
@click.option(
    "--accepted", metavar="NAME", multiple=True, help="Soak this earlier new container too. Repeatable."
)
@click.option("--last", is_flag=True, help="The replaced container is the last one of the old release.")
@click.pass_context
def admit(
    ctx: click.Context,
    /,
    *,
    replaces: tuple[str, ...],
    accepted: tuple[str, ...],
    last: bool,
    **flags: object,
) -> object:
    """Put a new container into rotation once it passes its check. The Compose 'update' script runs this.

    The tests and the exit codes are those of 'gossip ready'. NAME is a member, or SERVICE=ENDPOINT for a
    labelled container. With or without --check, GET / must return a status below 500 if it does so in the
    replaced container.
    """
    from gossip.drain.hold_query import Replacement

    return ctx.invoke(ready, replacement=Replacement(replaces, accepted, last), **flags)


def _network_problems(rpc_addr: str, rpc_auth: str) -> list[str]:
    """Return what the agent has found wrong with the network. That may be why no load balancer confirms."""
    try:
        with Client(rpc_addr, auth_key=rpc_auth) as client:
            problems = client.stats().get("network", {})
    except GossipError:
        return []
    return [one_line(problem) for problem in problems.values()][:MAX_NETWORK_PROBLEMS]


async def _ready_once(host: "DeployHost", options: "Options", rpc_addr: str) -> str:
    """Query the load balancers unless an earlier command has saved its verdict. Return what is true."""
    from pathlib import Path

    from msgspec.structs import replace

    from gossip.deploy.outcome import Result
    from gossip.deploy.ready import SoakFailedError, ready, still_ready
    from gossip.deploy.rejection import drain_rejected, end_rejection
    from gossip.deploy_host import confirmation_file
    from gossip.deploy_host.repeated_ready import repeated_message, state_path

    subject = f"{rpc_addr} {options.services} {options.check} {options.soak}"
    if options.check_assets:
        subject += " assets"
    path = Path(state_path(" ".join((subject, *options.check_ignore)), ".json"))
    # A new container may have the address of an earlier one, whose verdict says nothing about it.
    earlier = None if options.replacement else confirmation_file.load_verdict(path)
    if isinstance(earlier, confirmation_file.Rejection):
        raise SoakFailedError(Result.UNHEALTHY, f"{earlier.reason} ({host.now() - earlier.at:.0f} s ago)")
    if earlier is not None:
        await still_ready(host, earlier, options.up_timeout)
        confirmation_file.link_command_line(path)
        return repeated_message(earlier.message)
    if options.soak:
        deadline = host.now() + options.up_timeout
        await end_rejection(host, options.up_timeout)
        options = replace(options, up_timeout=max(deadline - host.now(), 0.0))
    try:
        confirmation = await ready(host, options)
    except SoakFailedError as error:
        with suppress(OSError):  # the next check soaks again
            confirmation_file.save_verdict(path, confirmation_file.Rejection(str(error), host.now()))
        with suppress(GossipError):  # the rejection matters more than why nothing is drained
            await drain_rejected(host, options, str(error))
        raise
    try:
        confirmation_file.save_verdict(path, confirmation)
        confirmation_file.link_command_line(path)
    except OSError as error:
        advice = "set XDG_RUNTIME_DIR to a writable directory"
        host.log(f"warning: cannot remember this success in {path.parent}: {os_reason(error)}: {advice}")
    return confirmation.message
