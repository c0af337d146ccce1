"""gossip-lb with bugs on demand: a task raises when a file with its name appears in the directory.

``python -m tests.e2e.lb.fault_injection DIRECTORY run …`` is ``gossip-lb run …`` with the tasks below
wrapped.
"""

import functools
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from gossip.agent.ipc.server import IpcServer
from gossip.agent.node.driver import Driver
from gossip.agent.tasks.reload import Reloader
from lb.cli import run as gossip_lb
from lb.controller import Controller
from lb.daemon.daemon import Daemon
from lb.haproxy.process.outage_monitor import OutageMonitor
from lb.haproxy.process.supervisor import Supervisor
from lb.haproxy.sync.applier import ConfigApplier

TASKS = {
    "supervisor": (Supervisor, "run"),
    "log_relay": (Supervisor, "_relay_log"),
    "deployment": (ConfigApplier, "run"),
    "drains": (ConfigApplier, "_keep_drained"),
    "balancer": (Controller, "run"),
    "outages": (OutageMonitor, "run"),
    "signals": (Daemon, "obey"),
    "remembered_view": (Daemon, "remember"),
    "reloader": (Reloader, "run"),
}
"""Those of the balancer, and the reload of the configuration: none of them may end the process."""
CORE = {"driver": (Driver, "run"), "ipc": (IpcServer, "run")}
"""Those of the agent itself: the process may end by them, HAProxy must not."""
POLL = 0.05


class InjectedError(Exception):
    """The bug."""


def breakable(
    name: str, directory: Path, task: Callable[..., Awaitable[None]]
) -> Callable[..., Awaitable[None]]:
    """Return `task`, which raises as soon as there is a file `name`; the file is gone then."""

    async def raise_when_asked() -> None:
        while not (directory / name).exists():  # noqa: ASYNC110 - another process makes it
            await trio.sleep(POLL)
        (directory / name).unlink()
        raise InjectedError(name)

    @functools.wraps(task)
    async def run(*arguments: object, **keywords: object) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(raise_when_asked)
            await task(*arguments, **keywords)
            nursery.cancel_scope.cancel()

    return run


if __name__ == "__main__":
    where = Path(sys.argv[1])
    for key, (owner, method) in (TASKS | CORE).items():
        setattr(owner, method, breakable(key, where, getattr(owner, method)))
    sys.exit(gossip_lb(sys.argv[2:]))
