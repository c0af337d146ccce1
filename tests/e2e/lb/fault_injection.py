"""Runs gossip-lb with fault injection: a task raises when a file with the task's name appears.

``python -m tests.e2e.lb.fault_injection DIRECTORY run …`` behaves like ``gossip-lb run …``, but wraps the
tasks listed below and looks for the files in DIRECTORY.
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
from lb.haproxy.sync.worker_monitor import WorkerMonitor

TASKS = {
    "supervisor": (Supervisor, "run"),
    "log_relay": (Supervisor, "_relay_log"),
    "deployment": (ConfigApplier, "run"),
    "drains": (WorkerMonitor, "run"),
    "balancer": (Controller, "run"),
    "outages": (OutageMonitor, "run"),
    "signals": (Daemon, "handle_signals"),
    "remembered_view": (Daemon, "cache_peers"),
    "reloader": (Reloader, "run"),
}
"""The load balancer's tasks and the configuration reload. Their failure must not end the process."""
CORE = {"driver": (Driver, "run"), "ipc": (IpcServer, "run")}
"""The agent's own tasks. Their failure may end the process, but must not stop HAProxy."""
POLL = 0.05


class InjectedError(Exception):
    """The injected failure."""


def breakable(
    name: str, directory: Path, task: Callable[..., Awaitable[None]]
) -> Callable[..., Awaitable[None]]:
    """Wrap `task` so that it raises as soon as the file `name` exists. The file is then deleted."""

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
