"""The common part of all commands that contact an agent: two flags, and one line for each failure."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ParamSpec, TypeVar

import click

from gossip.errors import CommandFailedError, ConfigError, GossipError
from gossip.escape import one_line
from gossip.ipc.address import DEFAULT_ADDRESS
from gossip.ipc.client import AgentUnreachableError, Client
from gossip.ipc.protocol import UNSUPPORTED_COMMAND
from gossip.settings.lenient import bare

P = ParamSpec("P")
R = TypeVar("R")

ADVICE = "start one with 'gossip agent', or name another with --rpc-addr"


def agent_options(command: Callable[P, R]) -> Callable[P, R]:
    """Add ``--rpc-addr`` and ``--rpc-auth``, passed as `rpc_addr` and `rpc_auth`."""
    addr = click.option(
        "--rpc-addr",
        metavar="ADDRESS",
        default=DEFAULT_ADDRESS,
        show_default=True,
        envvar=["GOSSIP_RPC_ADDR", "SERF_RPC_ADDR"],
        callback=_as_meant,
        show_envvar=True,
        help="Address of the agent: HOST:PORT or unix:PATH.",
    )
    auth = click.option(
        "--rpc-auth",
        metavar="TOKEN",
        default="",
        envvar=["GOSSIP_RPC_AUTH", "SERF_RPC_AUTH"],
        callback=_as_meant,
        show_envvar=True,
        help="The agent's RPC token, if it requires one.",
    )
    return addr(auth(command))


def _as_meant(_ctx: click.Context, _param: click.Parameter, value: str) -> str:
    """Return the value as an agent would read it from the same variable."""
    return bare(value)


@contextmanager
def connected(rpc_addr: str, rpc_auth: str, *, doing: str, unsupported: str = "") -> Iterator[Client]:
    """Yield a connection to the agent; a failure ends as ``Error <doing>: <reason>``, Serf's wording.

    For a command that Serf lacks, `unsupported` says what is the matter with an agent that does not know it.

    Raises:
        ConfigError: `rpc_addr` is malformed.
        CommandFailedError: the agent is not running, refuses, or does not speak Serf's IPC.
    """
    try:
        client = Client(rpc_addr, auth_key=rpc_auth)
    except ConfigError:
        raise
    except AgentUnreachableError as error:
        raise CommandFailedError(
            f"Error connecting to Serf agent: {one_line(str(error))}; {ADVICE}"
        ) from None
    except GossipError as error:
        reason = one_line(str(error))
        raise CommandFailedError(f"Error connecting to Serf agent at {rpc_addr}: {reason}") from None
    with client:
        try:
            yield client
        except CommandFailedError:
            raise
        except GossipError as error:
            reason = one_line(str(error))
            if unsupported and reason == UNSUPPORTED_COMMAND:
                reason = f"the agent at {rpc_addr} {unsupported}"
            raise CommandFailedError(f"Error {doing}: {reason}") from None
