"""``gossip deploy``, ``drain`` and ``undrain``: change a host's software while no load balancer uses it.

Exit codes: that of the command, if it fails; `TIMED_OUT`, as of timeout(1), if the load balancers do not
follow in time.
"""

import signal
import subprocess
from collections.abc import Callable, Sequence
from types import FrameType
from typing import TYPE_CHECKING, ParamSpec, TypeVar

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.output import report_progress
from gossip.cli.process import INTERRUPTED
from gossip.cli.rpc_options import agent_options
from gossip.errors import CommandFailedError, os_reason
from gossip.escape import one_line
from gossip.settings.duration import parse_duration

if TYPE_CHECKING:
    from gossip.cli.rollout import Rollout

TIMED_OUT, NOT_RUN = 124, 127
SIGNALLED = 128
"""What a shell adds to the number of the signal that ended a command."""

P = ParamSpec("P")
R = TypeVar("R")


class Terminated(BaseException):
    """This process should end."""


def _duration(_ctx: click.Context, param: click.Parameter, text: str) -> float:
    try:
        return parse_duration(text)
    except ValueError as error:
        raise click.BadParameter(str(error), param=param) from None


def service_options(command: Callable[P, R]) -> Callable[P, R]:
    """Add ``--service`` and ``--role-tag``, passed as `service` and `role_tag`."""
    service = click.option(
        "--service", metavar="NAME", multiple=True, help="Only this service; repeatable.  [default: all]"
    )
    role_tag = click.option(
        "--role-tag", default="role", show_default=True, help="The load balancers' setting of this name."
    )
    return service(role_tag(command))


drain_timeout = click.option(
    "--drain-timeout",
    metavar="DURATION",
    default="60s",
    show_default=True,
    callback=_duration,
    help="How long requests may take to end; then the rest is cut.",
)
up_timeout = click.option(
    "--up-timeout",
    metavar="DURATION",
    default="120s",
    show_default=True,
    callback=_duration,
    help="How long it may take until every load balancer uses the services again.",
)


@click.command(cls=SerfCommand, context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@service_options
@drain_timeout
@up_timeout
@agent_options
def deploy(
    *,
    command: Sequence[str],
    service: Sequence[str],
    role_tag: str,
    drain_timeout: float,
    up_timeout: float,
    rpc_addr: str,
    rpc_auth: str,
) -> int:
    """Run COMMAND while no load balancer uses this host, and end when all use it again.

    COMMAND restarts or replaces the services. If it fails, its exit code is passed on, and what still accepts
    connections is announced again.
    """
    rollout = _begin(rpc_addr, rpc_auth, service, role_tag)

    def act() -> int:
        rollout.take_out(drain_timeout)
        code = _run(command)
        if code == 0:
            rollout.bring_back(up_timeout)
        else:
            rollout.give_up()
        return code

    return _carry_out(rollout, act)


@click.command(cls=SerfCommand)
@service_options
@drain_timeout
@agent_options
def drain(
    *, service: Sequence[str], role_tag: str, drain_timeout: float, rpc_addr: str, rpc_auth: str
) -> int:
    """Take this host's services out, and end when no load balancer uses them any more."""
    rollout = _begin(rpc_addr, rpc_auth, service, role_tag)
    return _carry_out(rollout, lambda: rollout.take_out(drain_timeout))


@click.command(cls=SerfCommand)
@service_options
@up_timeout
@agent_options
def undrain(*, service: Sequence[str], role_tag: str, up_timeout: float, rpc_addr: str, rpc_auth: str) -> int:
    """Bring this host's services back, and end when every load balancer uses them."""
    rollout = _begin(rpc_addr, rpc_auth, service, role_tag, is_back=True)
    return _carry_out(rollout, lambda: rollout.bring_back(up_timeout))


def _begin(
    rpc_addr: str, rpc_auth: str, services: Sequence[str], role_tag: str, *, is_back: bool = False
) -> "Rollout":
    from gossip.cli.rollout import Rollout  # `gossip --help` must not pay for it

    return Rollout(rpc_addr, rpc_auth, services, role_tag, is_back=is_back)


def _carry_out(rollout: "Rollout", act: Callable[[], int | None]) -> int:
    """Return the exit code of `act`; whatever ends it early, the services are not left out if they run."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            signal.signal(number, _end)
    try:
        return act() or 0
    except CommandFailedError as error:
        report_progress(one_line(str(error)))
        code = TIMED_OUT
    except (KeyboardInterrupt, Terminated) as error:
        code = INTERRUPTED if isinstance(error, KeyboardInterrupt) else SIGNALLED + signal.SIGTERM
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # a second one would leave the services out
    rollout.give_up()
    return code


def _end(_signal: int, _frame: FrameType | None) -> None:
    raise Terminated


def _run(command: Sequence[str]) -> int:
    """Run `command` to its end and return its exit code, as a shell would; signals are passed on to it."""
    try:
        process = subprocess.Popen(command)  # noqa: S603 - that is what it is for
    except OSError as error:
        report_progress(f"cannot run {one_line(command[0])}: {os_reason(error)}")
        return NOT_RUN
    while True:
        try:
            code = process.wait()
        except KeyboardInterrupt:  # a terminal tells the command, too
            continue
        except Terminated:
            process.terminate()
            continue
        return code if code >= 0 else SIGNALLED - code
