"""Builds, from the settings, what starts and stops an HAProxy that gossip-lb supervises."""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import trio

from gossip.errors import ConfigError
from lb.daemon.fast_start import Start
from lb.haproxy.api.client import HAProxy
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from lb.haproxy.process.graceful_stop import terminate_when_idle, wait_for_worker
from lb.haproxy.process.master_process import haproxy_command
from lb.haproxy.process.supervisor import Supervisor
from lb.settings.config import LbConfig


def require_own_sockets(config: LbConfig) -> None:
    """Raise ConfigError if HAProxy's sockets need another user's rights, as the default sockets need root."""
    for socket in (config.sockets.master, config.sockets.admin):
        existing = next(path for path in socket.absolute().parents if os.access(path, os.F_OK))
        may_adopt = os.access(socket, os.W_OK)
        if not may_adopt and not os.access(existing, os.W_OK, effective_ids=True):
            raise ConfigError(
                f"this user cannot create haproxy's socket {socket}: set --master-socket, --admin-socket and "
                "--config-path to paths of your own and --listen to a port above 1023, "
                f"or create the directory {socket.parent} for this user"
            )


async def stop_haproxy(supervisor: Supervisor, config: LbConfig) -> int | None:
    """Stop the HAProxy that gossip-lb has started, and return its process ID, or None if there is none."""
    recorded = await trio.to_thread.run_sync(ProcessRecord(config.beside(RECORD_NAME)).find)
    master = config.sockets.master
    if recorded is not None:
        await trio.to_thread.run_sync(wait_for_worker, master)
    async with trio.open_nursery() as nursery:
        if recorded is not None:  # returns when the stop below has completed
            nursery.start_soon(
                trio.to_thread.run_sync, terminate_when_idle, master, recorded.pid, config.stop_timeout
            )
        stopped = await supervisor.stop()
    if stopped is not None:
        with suppress(OSError):  # otherwise the next run would wait for a response on this socket
            master.unlink()
    return stopped


def make_supervisor(config: LbConfig, haproxy: HAProxy, *callbacks: Callable[[], object]) -> Supervisor:
    """Return a supervisor for the HAProxy that `config` describes. See `Start.supervisor` for `callbacks`."""
    return start_of(config).supervisor(haproxy, config.stop_timeout, *callbacks)


def start_of(config: LbConfig, settings: str = "") -> Start:
    """Return how HAProxy is started. `settings` is the digest of the sources of `config`."""
    path = Path(config.config_path).absolute()  # a symbolic link may lead elsewhere at the next reload
    sockets = config.sockets
    return Start(
        settings,
        haproxy_command(config.haproxy_binary, path, sockets.master),
        str(path),
        str(sockets.master),
        str(sockets.state_file),
        str(config.beside(RECORD_NAME)),
    )
