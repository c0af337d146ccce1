"""High-level client for a running HAProxy: reloads it, and verifies which configuration it runs.

HAProxy in master-worker mode has two command sockets, and this module needs both. Only the master CLI can
reload, and only the worker's Runtime API can report what is loaded. A reload has these steps:

1. Check whether the worker already runs the configuration. If it does, no reload is needed.
2. Write the server state file, so that the new worker keeps drains, weights and health check results.
3. Send ``reload`` to the master and wait for a new worker.
4. Poll the worker until it reports the digest and the servers of the configuration. Only then does the reload
   count as successful.
5. Empty the state file, so that a later reload by another process does not load stale state. Only the
   drains are written back (`HAProxy.save_states`).
"""

import os
from collections import Counter
from collections.abc import Collection, Mapping, Set
from contextlib import suppress
from pathlib import Path
from types import MappingProxyType

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import is_transient
from gossip.system.atomic_file import check_not_read_only, replace_file, write_in_place
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError, UnreachableError, first_existing
from lb.haproxy.api.master import POLL_INTERVAL, Master, Processes, ReloadError
from lb.haproxy.api.old_workers import OldWorkers
from lb.haproxy.api.reload_state import EMPTY_STATE, admin_state_file, build_state_file
from lb.haproxy.api.runtime import RuntimeApi
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.api.worker_mismatch import describe_difference, lacks_servers
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import ServerAddress
from lb.policy.view import ServerName, WorkerIdentity, WorkerView
from lb.system.offload import offload

LAST_READING_TIMEOUT = 0.5
"""Seconds for which statistics may delay a reload. The reload may be the remedy for a hung worker."""
DEFAULT_RELOAD_TIMEOUT = 5.0
"""Seconds to wait for a reload. Longer than the 2.2 s that the master takes to give up binding a listener."""
HUNG_TIMEOUT = 15.0
"""Seconds without a response after which a worker counts as hung, rather than as short of CPU time."""
REROUTE_TIMEOUT = 0.3
"""Seconds to wait for the master before giving up on rerouting the requests of old workers."""
STATE_MODE = 0o644
"""The state file is world-readable because HAProxy may run as a different user."""


class Sockets(Struct, frozen=True):
    """The paths of HAProxy's command sockets and of its server state file.

    `other_masters` are fallback paths for the master socket. They are used if `master` does not exist.
    """

    master: Path
    admin: Path
    state_file: Path
    other_masters: tuple[Path, ...] = ()

    def existing_master(self) -> Path:
        """Return the first master socket path that exists, or `master` if none exists."""
        return first_existing(self.master, self.other_masters)


class LoadResult(Struct, frozen=True):
    """How long it took to load a configuration, and the new worker's pid if a reload was needed."""

    seconds: float
    worker: int | None = None


class HAProxy:
    """A client for one HAProxy in master-worker mode. Timeouts are in seconds."""

    def __init__(
        self,
        sockets: Sockets,
        *,
        runtime_timeout: float = 1.0,
        reload_timeout: float = DEFAULT_RELOAD_TIMEOUT,
    ) -> None:
        self.master = Master(CommandSocket(sockets.master, runtime_timeout, sockets.other_masters))
        self.runtime = RuntimeApi(CommandSocket(sockets.admin, runtime_timeout))
        self.observer = self.runtime.observer
        self._old_workers = OldWorkers(self.master.socket, self.observer)
        self.sockets = sockets
        self._saved_states = EMPTY_STATE
        self._reload_timeout = reload_timeout

    async def processes(self) -> Processes | None:
        """Return HAProxy's processes, or None if the master does not respond."""
        try:
            return await self.master.processes()
        except HAProxyError:  # includes the empty response of a master that is re-executing itself
            return None

    async def identity(self) -> WorkerIdentity | None:
        """Return the identity of the current worker, or None if the worker does not respond."""
        try:
            return await self.runtime.identity()
        except HAProxyError:
            return None

    async def is_hung(self) -> bool:
        """Return whether the worker does not even respond within `HUNG_TIMEOUT`."""
        try:
            await CommandSocket(self.sockets.admin, HUNG_TIMEOUT).ask("show info")
        except HAProxyError:
            return True
        return False

    async def wait_ready(self) -> bool:
        """Wait until a newly started HAProxy responds. Return False if the reload timeout expires first."""
        deadline = trio.current_time() + self._reload_timeout
        while trio.current_time() < deadline:
            with suppress(UnreachableError):
                await self.master.processes()
                await self.runtime.digest()
                return True
            await trio.sleep(POLL_INTERVAL)
        return False

    def use_state_file(self, path: Path) -> None:
        """Use `path` as the state file from now on. Pass the path that the next configuration names."""
        self.sockets = replace(self.sockets, state_file=path)

    def reset_state_file(self) -> None:
        """Write a state file with only the drains, so that a start of HAProxy restores no stale state.

        Raises:
            HAProxyError: the state file cannot be written.
        """
        try:
            self._write_state(self._saved_states)
        except HAProxyError as error:
            if not (isinstance(error.__cause__, OSError) and is_transient(error.__cause__)):
                raise
            # On a full disk, overwriting the existing file still works. If no file exists, there is no
            # stale state, and HAProxy starts without the file.
            if self.sockets.state_file.exists():
                self._empty_in_place()

    def disable_at_start(self, servers: Collection[ServerAddress]) -> None:
        """Put `servers` into maintenance at HAProxy's next start.

        Raises:
            HAProxyError: the state file cannot be written.
        """
        self._write_state(admin_state_file(servers, {server.name: AdminState.MAINT for server in servers}))

    def _empty_in_place(self) -> None:
        try:
            check_not_read_only(self.sockets.state_file)
            write_in_place(self.sockets.state_file, EMPTY_STATE, padding=b"\n")
        except OSError as error:
            raise HAProxyError(
                f"cannot empty the state file {self.sockets.state_file}: {error.strerror}"
            ) from error

    def truncate_state_file(self) -> None:
        """Empty the state file after a reload, so that an external reload cannot load stale state."""
        # A missing file is fine. If the file is not writable, the next reload reports the error.
        with suppress(OSError):
            os.truncate(self.sockets.state_file, len(EMPTY_STATE))  # truncating works on a full disk

    async def save_states(self, states: Mapping[ServerName, AdminState]) -> None:
        """Put `states` into the state file, so that they survive a reload or restart by another process.

        Raises:
            HAProxyError: the worker does not respond, or the state file cannot be written.
        """
        if not states:
            self._saved_states = EMPTY_STATE
            self.truncate_state_file()
            return
        present = (await self.runtime.table(())).addresses
        addresses = [present[name] for name in states if name in present]
        self._saved_states = await offload(len(addresses), admin_state_file, addresses, states)
        self._write_state(self._saved_states)

    async def load_config(
        self,
        config: ParsedConfig,
        before: ParsedConfig | None = None,
        states: Mapping[ServerName, AdminState] = MappingProxyType({}),
        *,
        must_reload: bool = False,
    ) -> LoadResult:
        """Reload HAProxy, and return once the worker is confirmed to run `config`.

        The caller must already have written `config` to haproxy.cfg. If the worker already runs `config`,
        for example because HAProxy has just started, the reload is skipped unless `must_reload` is set.

        `before` is the last configuration that loaded successfully. `states` gives the initial admin state of
        servers that the current worker does not have.

        Raises:
            UnreachableError: the master does not respond. Nothing was changed.
            ReloadError: the reload failed, or the new worker does not run `config`.
            HAProxyError: the state file cannot be written, or a response is invalid.
        """
        start = trio.current_time()
        deadline = start + self._reload_timeout
        await self.master.wait_until_reachable(deadline)
        if not must_reload and not await self.describe_mismatch(config):
            return LoadResult(trio.current_time() - start)
        # The worker's counters end with the reload, so count its responses since the last poll now.
        with trio.move_on_after(LAST_READING_TIMEOUT), suppress(HAProxyError):
            await self.observer.view()
        self._write_state(await self._build_state_file(config, before, states))
        try:
            worker = (await self.master.reload(deadline)).worker
            await self.confirm(config, deadline)
        finally:
            self.truncate_state_file()
        return LoadResult(trio.current_time() - start, worker)

    async def confirm(self, config: ParsedConfig, deadline: float) -> None:
        """Wait until the worker reports the digest and the servers of `config`.

        Raises:
            ReloadError: the worker still differs at `deadline` (on Trio's clock). The message describes the
                difference.
        """
        while mismatch := await self.describe_mismatch(config):
            if trio.current_time() >= deadline:
                raise ReloadError(f"the running haproxy does not have the new configuration: {mismatch}")
            await trio.sleep(POLL_INTERVAL)

    async def describe_mismatch(self, config: ParsedConfig) -> str:
        """Describe how the worker differs from `config`. Return "" if the worker runs `config`.

        A configuration that gossip-lb did not write has no digest, so only its servers are compared. If the
        worker cannot be queried, the error message is returned.
        """
        expected = config.digest
        try:
            running = await self.runtime.digest(config.digest_variable)
            if expected is not None and running != expected:
                return f"the worker shows digest {_abbreviate(running)} instead of {_abbreviate(expected)}"
            return await self.describe_server_mismatch(config)
        except HAProxyError as error:
            return str(error)

    async def describe_server_mismatch(
        self,
        config: ParsedConfig,
        backends: Collection[str] | None = None,
        removed: Set[ServerName] = frozenset(),
    ) -> str:
        """Describe how the worker's servers differ from the servers in `config`. Return "" if they match.

        If `backends` is given, the first comparison uses cached data for other backends where possible (see
        `lb.haproxy.api.server_table`). If it finds a difference, all backends are read and compared again.

        Raises:
            HAProxyError: the worker does not respond.
        """
        difference = await self.compare(config, await self.runtime.table(backends), removed)
        if difference and backends is not None:
            return await self.describe_server_mismatch(config, None, removed)
        return difference

    async def lacks_servers(self, config: ParsedConfig) -> bool:
        """Return whether `config` has servers that the worker cannot send requests to until a reload."""
        try:
            table = await self.runtime.table()
        except HAProxyError:
            return False
        return await offload(len(table.addresses), lacks_servers, config, table)

    async def compare(self, config: ParsedConfig, table: ServerTable, removed: Set[ServerName]) -> str:
        """Return what `describe_difference` returns, without blocking on a large site."""
        size = max(len(config.addresses), len(table.addresses))
        return await offload(size, describe_difference, config, table, removed)

    async def old_requests(self, current: WorkerView) -> Counter[ServerName]:
        """Return the requests in flight in the workers that are older than the one that `current` shows.

        This first reroutes the old workers. So they send no further request to a server that the current
        worker avoids.

        Raises:
            HAProxyError: a worker does not respond, or HAProxy has been reloaded since `current` was read.
        """
        found = await self.master.processes()
        if current.identity is None or found.worker != current.identity.pid:
            raise HAProxyError("haproxy is being reloaded")
        if found.old_workers and not await self.reroute_old_workers():
            raise HAProxyError("a worker does not respond")
        requests = Counter[ServerName]()
        for worker in found.old_workers:
            old = await self._old_workers.servers(worker)
            requests.update({name: each.requests for name, each in old.items()})
        return +requests

    async def reroute_old_workers(self) -> bool:
        """Route old workers away from servers that the current worker does not use.

        Return False if a command failed. See `lb.haproxy.backend.old_worker_routing` for the routing.
        """
        try:
            # Rerouting matters most right after a reload, when the master is briefly unreachable.
            processes = await self.master.wait_until_reachable(trio.current_time() + REROUTE_TIMEOUT)
            return await self._old_workers.reroute(processes.old_workers)
        except HAProxyError:
            return False

    async def _build_state_file(
        self, config: ParsedConfig, before: ParsedConfig | None, states: Mapping[ServerName, AdminState]
    ) -> bytes:
        """Return the state file for the next worker. It is empty if the current worker does not respond."""
        with suppress(UnreachableError):
            table = await self.runtime.servers_table()
            return await offload(len(config.addresses), build_state_file, table, config, before, states)
        return EMPTY_STATE

    def _write_state(self, state: bytes) -> None:
        try:
            replace_file(self.sockets.state_file, state, prefix=".lb.", mode=STATE_MODE)
        except OSError as error:
            raise HAProxyError(
                f"cannot write the state file {self.sockets.state_file}: {error.strerror} (see --state-file)"
            ) from error


def _abbreviate(digest: str | None) -> str:
    return "none" if digest is None else digest[:12]
