"""One HAProxy with its haproxy.cfg, and how the two are observed."""

from collections.abc import Awaitable, Callable

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, TimedOutError
from lb.haproxy.api.deletion import reload_reason
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.admin_states import AdminStates
from lb.haproxy.sync.certificate_files import CertificateFiles
from lb.haproxy.sync.change_detector import ChangeDetector, ExternalChange, FileMode
from lb.haproxy.sync.next_action import ApplierSettings, Observation
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.renewal import FindRenewal, Renewer
from lb.haproxy.sync.running_config import Mismatch, MismatchKind, RunningConfig
from lb.haproxy.sync.runtime_update import Mode, RuntimeUpdater


class SyncTarget:
    """The HAProxy and the file that a `ConfigApplier` keeps up to date, with one owner for each fact.

    Attributes:
        changes: what haproxy.cfg should contain, and who else has changed it.
        running: which configuration the worker runs.
        certificates: whether the worker has loaded the current certificate files.
        admin_states: which servers are drained.
    """

    def __init__(
        self,
        file: ConfigFile,
        haproxy: HAProxy,
        mode: FileMode,
        *,
        review: Callable[[], Awaitable[None]],
        find_renewal: FindRenewal = lambda *_: None,
    ) -> None:
        """Create the owners. `AdminStates` explains `review`. Without `find_renewal`, renewals reload."""
        store = WorkerRecordStore(file)
        self.file = file
        self.haproxy = haproxy
        self.changes = ChangeDetector(file, mode)
        self.running = RunningConfig(file, haproxy, store)
        haproxy.runtime.config = lambda: self.running.known.good
        self.certificates = CertificateFiles(file, haproxy)
        self.admin_states = AdminStates(haproxy, store, review)
        self.updater = RuntimeUpdater(haproxy, self.running, self.admin_states)
        self.renewer = Renewer(haproxy, self.running, self.certificates, find_renewal)

    async def observe(
        self,
        desired: ParsedConfig,
        settings: ApplierSettings,
        *,
        is_full: bool = True,
        can_reload: bool = True,
    ) -> Observation:
        """Read haproxy.cfg, query the worker, and compare both with `desired`.

        Without `is_full`, servers that another process has changed may go unnoticed. `RuntimeUpdater.plan`
        explains `can_reload`.
        """
        file, change = await self.changes.inspect_file(desired.content)
        if expected := self.changes.expected:
            self.running.known.remember(await self.running.known.parse(expected, desired))
        await self.certificates.follow(desired.content)
        is_written = file == desired.content
        update, renewal, new_certificates = None, None, None
        try:
            table, mismatch = await self._compare_worker(desired, is_full=is_full)
            if is_written and change is None:
                change = await self._find_server_change(desired, mismatch)
        except TimedOutError as error:
            # The slow test is worth its time only if the next step would be a reload.
            is_hung = is_written and await self.haproxy.is_hung()
            mismatch = Mismatch(
                MismatchKind.NO_RESPONSE if is_hung else MismatchKind.SLOW_RESPONSE, str(error)
            )
        except HAProxyError as error:
            mismatch = Mismatch(MismatchKind.NO_RESPONSE, str(error))
        else:
            if mismatch is not None and settings.mode is Mode.AUTO:
                update = await self.updater.plan(desired, table, can_reload=can_reload)
            if is_written and update is not None and update.is_done:
                renewal = await self.renewer.plan(desired, table)
            if mismatch is None and is_written:
                new_certificates = await self.certificates.unloaded_digest(table.worker)
        needs_reload = mismatch is not None or new_certificates is not None
        is_reload_next = needs_reload and is_written
        old_workers = await self._count_old_workers() if is_reload_next else 0
        is_crowded = old_workers >= settings.max_old_workers
        return Observation(
            file=file,
            external_change=change,
            mismatch=mismatch,
            update=update,
            renewal=renewal,
            new_certificates=new_certificates,
            has_certificate_writer=is_reload_next and await self.certificates.are_being_written(),
            old_workers=old_workers,
            lacks_servers=is_crowded and await self.haproxy.lacks_servers(desired),
            now=trio.current_time(),
        )

    async def _compare_worker(
        self, desired: ParsedConfig, *, is_full: bool
    ) -> tuple[ServerTable, Mismatch | None]:
        table = await self.running.read_table(desired, None if is_full else ())
        mismatch = await self.running.verify(desired, table)
        if not is_full and mismatch is not None and mismatch.kind is MismatchKind.SERVERS:
            return await self._compare_worker(desired, is_full=True)  # the difference may be gone by now
        kept = self.admin_states.undeletable.intersection(table.states).difference(desired.addresses)
        if mismatch is None and (reason := reload_reason(kept, desired)):
            mismatch = Mismatch(MismatchKind.KEPT_SERVERS, reason)
        return table, mismatch

    async def _find_server_change(
        self, desired: ParsedConfig, mismatch: Mismatch | None
    ) -> ExternalChange | None:
        """Return the change if another process has changed the servers of a worker that did run `desired`."""
        if desired.digest is None or mismatch is None or mismatch.kind is not MismatchKind.SERVERS:
            return None
        table = await self.haproxy.runtime.servers_table()
        return await self.changes.note_changed_servers(mismatch.description, table)

    async def _count_old_workers(self) -> int:
        processes = await self.haproxy.processes()
        return 0 if processes is None else len(processes.old_workers)

    async def reload(self, config: ParsedConfig, *, must_reload: bool = False) -> float:
        """Make HAProxy load `config`, which haproxy.cfg must already have. Return the seconds it took.

        A worker that already runs `config` is replaced only with `must_reload`.

        Raises:
            UnreachableError: the master does not respond.
            HAProxyError: the reload failed, or the new worker does not run `config`.
        """
        content = config.content
        # The reload has its own timeout. If it were cancelled here, HAProxy would continue with it anyway.
        with trio.CancelScope(shield=True):
            must_reload |= not await self.running.trust.establish(content, await self.haproxy.identity())
            must_reload |= reload_reason(self.admin_states.undeletable, config) is not None
            # Read before the reload, so that a renewal during the reload causes another reload.
            certificates = await self.certificates.digest(content)
            async with self.admin_states.reloading() as states:
                previous = await self.running.known.read_good_file()
                result = await self.haproxy.load_config(config, previous, states, must_reload=must_reload)
                worker = await self.haproxy.identity()
                is_unchanged = await trio.to_thread.run_sync(self.file.read) == content
                if worker is not None and worker.pid == result.worker and is_unchanged:
                    await self.running.trust.record_start(worker, content)
                    if certificates is not None:
                        await self.certificates.record(worker, certificates)
        return result.seconds
