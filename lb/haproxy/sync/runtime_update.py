"""Adds, moves and removes the worker's servers through the Runtime API, so that no reload is needed.

gossip-lb may crash after any step, so the steps have this order:

1. Record the new configuration, and the servers that are about to change.
2. Send the commands.
3. Make the worker report the new digest.

If a command fails, the worker is no longer trusted, and a reload of the same configuration repairs it. After
a timeout, the update is continued later, as after a crash.
"""

import logging
from collections.abc import Iterator, Mapping
from enum import StrEnum

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, TimedOutError
from lb.haproxy.api.runtime_commands import ServerChange, Version
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import ParsedConfig, ServerLine
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.sync.admin_states import AdminStates
from lb.haproxy.sync.running_config import RunningConfig
from lb.haproxy.sync.runtime_or_reload import find_change, with_servers_of
from lb.policy.view import ServerName, WorkerIdentity
from lb.system.offload import offload

log = logging.getLogger("lb.deploy.runtime_path")  # the released name


class Mode(StrEnum):
    """How HAProxy gets a new server list."""

    AUTO = "auto"
    RELOAD = "reload"


class ServerUpdate(Struct, frozen=True):
    """The commands that bring one worker as close to the desired configuration as commands can."""

    worker: WorkerIdentity
    change: ServerChange
    config: ParsedConfig  # the desired configuration, or else the running one with the desired servers
    is_done: bool  # the worker has nothing to change
    is_trusted: bool  # otherwise only its servers are known, and it needs a reload in any case


class RuntimeUpdater:
    """Plans and performs runtime updates of the worker behind `haproxy`."""

    def __init__(self, haproxy: HAProxy, running: RunningConfig, admin_states: AdminStates) -> None:
        self._haproxy = haproxy
        self._running = running
        self._admin_states = admin_states
        self._kept: Mapping[ServerName, ServerLine] = {}  # the last lines of `WantedStates.kept`

    async def plan(self, desired: ParsedConfig, table: ServerTable) -> ServerUpdate | None:
        """Return the update that brings the worker closest to `desired`, or None if commands cannot help."""
        identified = await self._running.track_config(table)
        if identified is None:
            return None
        running, is_trusted = identified
        lines = (
            (name, running.servers.get(name) or self._kept.get(name))
            for name in self._admin_states.wanted.kept
        )
        self._kept = {name: line for name, line in lines if line is not None}
        size = max(len(desired.servers), len(table.addresses))
        return await offload(size, _closest_update, desired, table, running, is_trusted, self._kept)

    async def perform(self, update: ServerUpdate) -> bool:
        """Send the commands of `update`, and return whether they worked.

        If not, the worker needs a reload.

        Raises:
            TimedOutError: the worker is slow, and may have executed some of the commands.
        """
        try:
            with trio.CancelScope(shield=True):
                async with self._admin_states.lock:
                    # A returning server may have been deleted since the plan was made. It then has to be
                    # added.
                    backends = {name.backend for name in update.change.servers}
                    backends |= await self._admin_states.affected_backends()
                    table = await self._running.read_table(update.config, backends)
                    update = await self.plan(update.config, table) or update
                    await self._send(update, table)
                await self._admin_states.delete_removed()
        except TimedOutError:
            raise
        except HAProxyError as error:
            self._running.trust.mark_broken(update.worker)
            log.warning("cannot change servers by commands: reloading", extra={"reason": str(error)})
            return False
        return True

    async def _send(self, update: ServerUpdate, table: ServerTable) -> None:
        states, runtime = self._admin_states, self._haproxy.runtime
        if not update.is_trusted:
            await states.cancel_removals(update.config)  # the plan counts these servers as present
        if await states.reconcile_locked(table):  # learns the states that an operator has just set
            table = await runtime.table(())
        initial = await states.initial_states()
        added = (replace(s, state=initial.get(s.address.name, AdminState.READY)) for s in update.change.added)
        change = replace(update.change, added=tuple(added))
        if update.is_trusted:
            await self._running.trust.begin_update(update.config.content)
        async with states.changing_servers(change, table):
            await runtime.change_servers(change, table)
        removed = await self._running.retired_servers()
        if difference := await self._haproxy.describe_server_mismatch(update.config, (), removed):
            raise HAProxyError(f"its servers are not those of the file: {difference}")
        await states.reconcile_locked(await runtime.table(()))
        if update.is_trusted:
            await self._running.trust.finish_update(update.config)
            await states.cancel_removals(update.config)  # a kept server must not wait for haproxy.cfg


def _closest_update(
    desired: ParsedConfig,
    table: ServerTable,
    running: ParsedConfig,
    is_trusted: bool,
    kept: Mapping[ServerName, ServerLine],
) -> ServerUpdate | None:
    try:
        for config in _targets(desired, running, table.version):
            change = find_change(
                running, config, table.addresses, table.version, is_certain=is_trusted, kept=kept
            )
            if change is not None:
                # Even without a change of servers, a trusted worker must get the new digest.
                needs_digest = is_trusted and not _is_same(config, running, is_desired=config is desired)
                is_done = change == ServerChange() and not needs_digest
                return ServerUpdate(table.worker, change, config, is_done, is_trusted)
    except ConfigError:
        pass  # a managed block is damaged, which a reload repairs
    return None


def _is_same(config: ParsedConfig, running: ParsedConfig, *, is_desired: bool) -> bool:
    """Return whether `config` is `running`. An intermediate configuration may differ in its digest."""
    if config.content == running.content:
        return True
    return not is_desired and config.content == renew_digest(running.content)


def _targets(desired: ParsedConfig, running: ParsedConfig, version: Version) -> Iterator[ParsedConfig]:
    """Yield the configurations that commands may reach, best first. The second one is slow to build."""
    yield desired
    yield with_servers_of(desired, running, version)
