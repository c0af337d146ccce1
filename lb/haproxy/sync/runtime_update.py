"""Adds, moves and removes the worker's servers through the Runtime API, so that no reload is needed.

`RuntimeUpdater.plan` chooses the *target* of an update. The target is the desired configuration, if only its
servers differ from the running configuration. Otherwise a reload is needed, which may have to wait. The
target is then the running configuration with the desired servers, so that those servers need not wait.

`RuntimeUpdater.perform` takes the worker to the target. gossip-lb may crash at any point:

=============  ==================================================  ======================================
Step           What it does                                        What the next run does after a crash
=============  ==================================================  ======================================
1. Prepare     Records the target, and the servers that change.    It plans the update again.
2. Change      Sends the commands, and verifies their result.      It sends the remaining commands.
3. Commit      Makes the worker report the target's digest.        It has nothing left to do.
=============  ==================================================  ======================================

After a timeout, the update is continued later, as after a crash. If a command fails, the worker is *broken*,
and a reload repairs it.

An *untrusted* worker may run an edited file (see `lb.haproxy.sync.worker_trust`). It gets the server commands
too. But it keeps its digest, because it needs a reload in any case.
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
from lb.haproxy.sync.running_config import RunningConfig, WorkerConfig
from lb.haproxy.sync.runtime_or_reload import find_change, with_servers_of
from lb.policy.view import ServerName, WorkerIdentity
from lb.system.offload import offload

log = logging.getLogger("lb")


class Mode(StrEnum):
    """How HAProxy gets a new server list."""

    AUTO = "auto"
    RELOAD = "reload"


class ServerUpdate(Struct, frozen=True):
    """The commands that bring one worker to the target `config`."""

    worker: WorkerIdentity
    change: ServerChange
    config: ParsedConfig
    is_done: bool  # the worker has nothing to change
    is_trusted: bool


class RuntimeUpdater:
    """Plans and performs runtime updates of the worker behind `haproxy`."""

    def __init__(self, haproxy: HAProxy, running: RunningConfig, admin_states: AdminStates) -> None:
        self._haproxy = haproxy
        self._running = running
        self._admin_states = admin_states
        self._kept: Mapping[ServerName, ServerLine] = {}  # the last lines of `WantedStates.kept`

    async def plan(
        self, desired: ParsedConfig, table: ServerTable, *, can_reload: bool = True
    ) -> ServerUpdate | None:
        """Return the update that brings the worker closest to `desired`, or None if commands cannot help.

        `can_reload` is False while attempts to load a new haproxy.cfg fail.
        """
        running = await self._running.track_config(table)
        if running is None:
            return None
        self._remember_kept_lines(running.config)
        size = max(len(desired.servers), len(table.addresses))
        targets = _targets(desired, running.config, table.version, can_reload=can_reload)
        return await offload(size, _closest_update, desired, targets, table, running, self._kept)

    def _remember_kept_lines(self, running: ParsedConfig) -> None:
        """Keep the lines of removed servers that stay in the worker, because such a server may return."""
        names = self._admin_states.wanted.kept
        lines = {name: running.servers.get(name) or self._kept.get(name) for name in names}
        self._kept = {name: line for name, line in lines.items() if line is not None}

    async def perform(self, update: ServerUpdate) -> bool:
        """Send the commands of `update`, and return whether they worked.

        If not, the worker needs a reload.

        Raises:
            TimedOutError: the worker is slow, and may have executed some of the commands.
        """
        try:
            # A shutdown waits for the update, so that HAProxy is not left with half of a change.
            with trio.CancelScope(shield=True):
                async with self._admin_states.lock:
                    await self._perform_locked(update)
                await self._admin_states.delete_removed()
        except TimedOutError:
            raise
        except HAProxyError as error:
            self._running.trust.mark_broken(update.worker)
            log.warning("cannot change servers by commands: reloading", extra={"reason": str(error)})
            return False
        return True

    async def _perform_locked(self, planned: ServerUpdate) -> None:
        # The plan was made without the lock. A returning server may have been deleted since, and then has to
        # be added. So the plan is made again. If that fails, the commands of the first plan show the problem.
        backends = await self._admin_states.affected_backends(planned.change.servers)
        table = await self._running.read_table(planned.config, backends)
        update = await self.plan(planned.config, table) or planned

        table = await self._prepare(update, table)
        await self._change_servers(update, table)
        await self._commit(update)

    async def _prepare(self, update: ServerUpdate, table: ServerTable) -> ServerTable:
        """Bring the records and the admin states up to date. Return the worker's servers after that."""
        if not update.is_trusted:
            await self._admin_states.cancel_removals(update.config)  # the plan counts these as present
        # An operator may just have set a state, which must be learned before its server changes.
        if await self._admin_states.reconcile_locked(table):
            table = await self._read_changed_backends()
        if update.is_trusted:
            await self._running.trust.begin_update(update.config.content)
        return table

    async def _change_servers(self, update: ServerUpdate, before: ServerTable) -> None:
        """Send the server commands. Raise `HAProxyError` unless the worker then has the target's servers."""
        states = await self._admin_states.initial_states()
        added = tuple(
            replace(server, state=states.get(server.address.name, AdminState.READY))
            for server in update.change.added
        )
        change = replace(update.change, added=added)
        async with self._admin_states.changing_servers(change, before):
            await self._haproxy.runtime.change_servers(change, before)

        may_remain = await self._running.retired_servers()
        if not update.is_trusted:
            may_remain |= before.addresses.keys()  # it may have servers that no known configuration lists
        if difference := await self._haproxy.describe_server_mismatch(update.config, (), may_remain):
            raise HAProxyError(f"its servers are not those of the file: {difference}")
        await self._admin_states.reconcile_locked(await self._read_changed_backends())

    async def _commit(self, update: ServerUpdate) -> None:
        if update.is_trusted:
            await self._running.trust.finish_update(update.config)
            await self._admin_states.cancel_removals(update.config)  # a returned server is in the target
        self._running.note_update(update.worker, WorkerConfig(update.config, update.is_trusted))

    async def _read_changed_backends(self) -> ServerTable:
        """Return the worker's servers. Only the backends that commands have changed are read again."""
        return await self._haproxy.runtime.table(backends=())


def _closest_update(
    desired: ParsedConfig,
    targets: Iterator[ParsedConfig],
    table: ServerTable,
    worker: WorkerConfig,
    kept: Mapping[ServerName, ServerLine],
) -> ServerUpdate | None:
    """Return the update to the first of the `targets` that commands can reach, or None."""
    running, is_trusted = worker
    try:
        for target in targets:
            change = find_change(
                running, target, table.addresses, table.version, is_certain=is_trusted, kept=kept
            )
            if change is None:
                continue
            # Even without a change of servers, a trusted worker must get the new digest.
            needs_digest = is_trusted and not _is_same(target, running, is_desired=target is desired)
            is_done = change == ServerChange() and not needs_digest
            return ServerUpdate(table.worker, change, target, is_done, is_trusted)
    except ConfigError:
        pass  # a managed block is damaged, which a reload repairs
    return None


def _is_same(config: ParsedConfig, running: ParsedConfig, *, is_desired: bool) -> bool:
    """Return whether `config` is `running`. An intermediate configuration may differ in its digest."""
    if config.content == running.content:
        return True
    return not is_desired and config.content == renew_digest(running.content)


def _targets(
    desired: ParsedConfig, running: ParsedConfig, version: Version, *, can_reload: bool
) -> Iterator[ParsedConfig]:
    """Yield the possible targets, best first. The second target is slow to build."""
    yield desired
    yield with_servers_of(desired, running, version, can_reload=can_reload)
