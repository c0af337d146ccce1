"""``gossip deploy``, ``cancel``, ``drain`` and ``undrain``: the flags. `gossip.drain` has the procedures."""

import os
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import format_option, report_progress, show_json
from gossip.cli.rpc_options import agent_options, connected
from gossip.errors import CommandFailedError, ConfigError, os_reason
from gossip.settings.duration import parse_duration
from gossip.system.linux import require_linux

if TYPE_CHECKING:
    from gossip.deploy.host import DeployHost
    from gossip.deploy.outcome import DeployOutcome, Options

    Procedure = Callable[[DeployHost, Options], Coroutine[None, None, DeployOutcome]]

ID_BYTES = 3
P = ParamSpec("P")
R = TypeVar("R")


def _duration(_ctx: click.Context, param: click.Parameter, text: str) -> float:
    try:
        return parse_duration(text)
    except ValueError as error:
        raise click.BadParameter(str(error), param=param) from None


def _checks(_ctx: click.Context, param: click.Parameter, texts: Sequence[str]) -> tuple[str, ...]:
    for text in filter(None, texts):
        is_plain = text.isascii() and text.isprintable() and not set(" []") & set(text)
        if not is_plain or not text.startswith(("/", "http://")) or text.startswith("//"):
            advice = "write a path such as /health, or http://HOST/PATH to send that Host header"
            raise click.BadParameter(f"{text[:70]!r}: {advice}", param=param)
    return tuple(filter(None, texts))


def _prefixes(_ctx: click.Context, param: click.Parameter, texts: Sequence[str]) -> tuple[str, ...]:
    for text in filter(None, texts):
        if not text.startswith("/") or not text.isprintable() or set(" ?#") & set(text):
            advice = "write the start of a path, such as /static/, without a host or a query"
            raise click.BadParameter(f"{text[:70]!r}: {advice}", param=param)
    return tuple(filter(None, texts))


def duration_option(name: str, default: str, text: str) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Return a flag that takes a duration, and passes it in seconds. `text` is its help."""
    return click.option(
        name, metavar="DURATION", default=default, show_default=True, callback=_duration, help=text
    )


def path_option(text: str) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Return the flag ``--check``, with the help `text`, and the flags that refine it."""
    check = click.option("--check", metavar="PATH", multiple=True, callback=_checks, help=text)
    assets = click.option(
        "--check-assets",
        is_flag=True,
        help="The service must also serve the stylesheets and scripts of each checked page, except for "
        "those of other hosts and other backends.",
    )
    ignore = click.option(
        "--check-ignore",
        metavar="PREFIX",
        multiple=True,
        callback=_prefixes,
        help="Skip the redirects and files whose paths start with PREFIX, such as a prefix that "
        "HAProxy strips, or a known dead link. The PREFIX / also turns off a deploy's default check. "
        "Repeatable.",
    )
    return lambda command: check(assets(ignore(command)))


def common_options(command: Callable[P, R]) -> Callable[P, R]:
    """Add the flags that deploy, drain and undrain share."""
    return target_options(format_option(agent_options(command)))


def target_options(command: Callable[P, R]) -> Callable[P, R]:
    """Add the flags that choose the services and the load balancers."""
    service = click.option(
        "--service",
        metavar="NAME[=PORT]",
        multiple=True,
        help="Only this service, or only its instance at PORT. Repeatable.  [default: all services]",
    )
    role_tag = click.option(
        "--role-tag",
        default="role",
        metavar="NAME",
        show_default=True,
        help="For Serf-style role and port tags: the load balancers' role_tag setting.",
    )
    require_all = click.option(
        "--require-all-balancers", is_flag=True, help="Fail if any load balancer has left or failed."
    )
    return service(role_tag(require_all(command)))


drain_timeout = duration_option(
    "--drain-timeout",
    "60s",
    "How long to wait for requests in flight. After that, the command goes on with a warning.",
)
up_timeout = duration_option(
    "--up-timeout", "120s", "How long to wait until every load balancer uses the services again."
)
check_option = path_option(
    "A service gets traffic only after GET PATH returns 2xx or 3xx. Redirects within the host must not "
    "loop or end in 5xx. The request has the Host of the backend's route, or the headers of the load "
    "balancers' health check. Write http://HOST/PATH to send another Host. Repeatable. "
    "Services in TCP mode are exempt if an HTTP service is checked too.",
)


@documented(
    "gossip deploy --release v42 --check /health -- systemctl restart shop",
    "# All hosts at once: they take turns, and stop at the first failure.",
    "pssh -t 0 -h hosts gossip deploy --release v42 --soak 30s -- ./release.sh v42",
    exit_codes={
        0: "COMMAND succeeded, and every load balancer has checked the services again.",
        1: "The agent cannot be reached. If COMMAND fails, its own exit code is returned.",
        124: "The deploy was cancelled, timed out or is unhealthy. The last line says whether COMMAND ran.",
        127: "COMMAND could not be started.",
    },
)
@click.command(cls=SerfCommand, context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--release",
    metavar="NAME",
    help="Name of the release that COMMAND installs. Its rollout stops after max_unavailable hosts fail.",
)
@click.option("--force", is_flag=True, help="Deploy even if the release is stopped or the agent cannot join.")
@check_option
@duration_option(
    "--soak", "0s", "Watch the new release for this long, and drain it if it fails more than its peers."
)
@duration_option("--turn-timeout", "30m", "How long to wait for the deploys of other hosts.")
@drain_timeout
@up_timeout
@common_options
def deploy(*, command: Sequence[str], **flags: Any) -> int:  # noqa: ANN401
    """Run COMMAND while this host is out of rotation, and wait until it is back in rotation.

    COMMAND restarts or replaces the services. Hosts that deploy at the same time take turns. If COMMAND fails
    after it has replaced a service, or the new release is unhealthy, the service stays drained.

    With or without --check, GET / must return a status below 500 if it did so before COMMAND.
    """
    require_linux()
    from gossip.deploy.deploy import deploy  # `gossip --help` must not pay for these imports

    return _run(deploy, flags, command)


@documented(
    "gossip cancel shop",
    exit_codes={
        0: "The waiting deploys have ended, or there were none.",
        124: "A load balancer did not confirm that.",
    },
)
@click.command(cls=SerfCommand)
@click.argument("service")
@format_option
@agent_options
def cancel(*, service: str, **flags: Any) -> int:  # noqa: ANN401
    """Cancel the waiting deploys of SERVICE on all hosts. Run this on any member.

    A deploy whose command has started finishes. A deploy that starts later is not cancelled, so also stop the
    script or job that starts the deploys.
    """
    from gossip.deploy.cancel import cancel

    return _run(cancel, flags | {"service": [service]})


@documented(
    "gossip drain --service shop",
    exit_codes={
        124: "A load balancer did not confirm the drain. It is undone, unless the agent cannot join."
    },
)
@click.command(cls=SerfCommand)
@click.option("--force", is_flag=True, help="Succeed even if the agent cannot join.")
@drain_timeout
@common_options
def drain(**flags: Any) -> int:  # noqa: ANN401
    """Take this host's services out of rotation, and wait until no load balancer uses them.

    The drain lasts until 'gossip undrain' or a reboot. To drain a member by its name from a load balancer,
    use 'gossip-lb drain'.
    """
    from gossip.deploy.manual import drain

    return _run(drain, flags)


@documented(
    "gossip undrain --service shop",
    exit_codes={
        0: "The drains have ended, except for those that the last line names.",
        124: "A service is not ready, or a load balancer did not confirm a new health check.",
    },
)
@click.command(cls=SerfCommand)
@check_option
@click.option(
    "--force", is_flag=True, help="Also cancel this host's waiting deploys, and undrain during a running one."
)
@click.option("--keep-failed", is_flag=True, help="Leave a service drained if its deploy has failed.")
@click.option("--no-wait", is_flag=True, help="End the drain without any check, as for a removed container.")
@up_timeout
@common_options
def undrain(**flags: Any) -> int:  # noqa: ANN401
    """Put this host's services back into rotation, after 'gossip drain' or a failed deploy.

    To end a 'gossip-lb drain', run 'gossip-lb undrain NAME' on a load balancer.
    """
    from gossip.deploy.manual import undrain

    main_pid = os.environ.get("MAINPID", "")  # set by systemd for ExecStartPost
    return _run(undrain, flags, service_pid=int(main_pid[:9]) if main_pid.isdecimal() else 0)


def _run(
    procedure: "Procedure", flags: dict[str, Any], command: Sequence[str] = (), service_pid: int = 0
) -> int:
    """Run `procedure` on this host, and return its exit code."""
    import msgspec

    from gossip.deploy.host import AgentLostError, Interrupted
    from gossip.deploy.outcome import Options
    from gossip.deploy_host.child_command import DEPLOY_VARIABLE, ChildCommand
    from gossip.deploy_host.real_host import RealHost
    from gossip.drain.holds import holds_in
    from gossip.drain.releases import deploy_id
    from gossip.drain.targets import all_targets, parse_target

    agent = flags.pop("rpc_addr"), flags.pop("rpc_auth")
    wants_json = flags.pop("output_format") == "json"
    services = tuple(map(parse_target, flags.pop("service")))
    hold_id = deploy_id(os.urandom(ID_BYTES).hex(), flags.pop("release", None))
    options = Options(id=hold_id, services=services, **flags)
    with connected(*agent, doing="asking for the services") as client:
        tags = client.stats().get("tags", {})
    outer = [hold for hold in holds_in(tags) if hold.id == os.environ.get(DEPLOY_VARIABLE)]
    wanted = services or all_targets(tags, options.role_tag)
    if command and outer and outer[0].overlaps(wanted):
        if not all(map(outer[0].includes, wanted)):
            raise ConfigError(f"the outer deploy covers only {outer[0].services}: give it all the services")
        return _run_nested(command)
    child = ChildCommand(command, options.id, keeps_stdout_clean=wants_json) if command else None
    host = RealHost(agent, options.id, report_progress, child, service_pid)
    try:
        host.handle_signals()
        host.require_permission()
        outcome = host.run(procedure(host, options))
    except AgentLostError as error:
        raise CommandFailedError(f"Error asking for the services: {error}") from None
    except Interrupted as signal:
        return signal.exit_code
    if wants_json:
        show_json(msgspec.to_builtins(outcome))
    return outcome.exit_code


def _run_nested(command: Sequence[str]) -> int:
    """Run the command of a deploy inside another deploy, which it would otherwise wait for forever."""
    from gossip.deploy.outcome import NOT_RUN

    report_progress("an outer deploy has already drained these services: only running the command")
    try:
        os.execvp(command[0], list(command))  # noqa: S606
    except OSError as error:
        report_progress(f"cannot run {command[0]}: {os_reason(error)}")
    return NOT_RUN
