"""One HAProxy with its haproxy.cfg, and how the two are observed."""

from collections.abc import Awaitable, Callable

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import embedded_digest
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.admin_states import AdminStates
from lb.haproxy.sync.certificate_files import CertificateFiles
from lb.haproxy.sync.change_detector import ChangeDetector
from lb.haproxy.sync.next_action import ApplierSettings, Observation
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.running_config import Mismatch, MismatchKind, RunningConfig, WorkerSnapshot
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
        *,
        is_user_managed: bool,
        review: Callable[[], Awaitable[None]],
    ) -> None:
        """Create the owners. `AdminStates` explains `review`."""
        store = WorkerRecordStore(file)
        self.file = file
        self.haproxy = haproxy
        self.changes = ChangeDetector(file, is_user_managed=is_user_managed)
        self.running = RunningConfig(file, haproxy, store)
        self.certificates = CertificateFiles(file, haproxy)
        self.admin_states = AdminStates(haproxy, store, review)
        self.updater = RuntimeUpdater(haproxy, self.running, self.admin_states)

    async def observe(
        self, desired: bytes, settings: ApplierSettings, *, is_full: bool = True
    ) -> Observation:
        """Read haproxy.cfg, query the worker, and compare both with `desired`.

        Without `is_full`, servers that another process has changed may go unnoticed.
        """
        file, change = await self.changes.inspect_file(desired)
        self.running.note_file(self.changes.expected)
        await self.certificates.follow(desired)
        update, new_certificates, old_workers = None, None, 0
        try:
            worker, mismatch = await self._compare_worker(desired, is_full=is_full)
            was_applied = change is None and file == desired and embedded_digest(desired) is not None
            if was_applied and mismatch is not None and mismatch.kind is MismatchKind.SERVERS:
                table = await self.haproxy.runtime.servers_table()
                change = await self.changes.note_changed_servers(mismatch.description, table)
        except HAProxyError as error:
            mismatch = Mismatch(MismatchKind.NO_RESPONSE, str(error))
        else:
            if mismatch is not None and settings.mode is Mode.AUTO:
                update = await self.updater.plan(desired, worker)
            if mismatch is None and file == desired:
                new_certificates = await self.certificates.unloaded_digest(worker.identity)
        needs_reload = mismatch is not None or new_certificates is not None
        if needs_reload and file == desired and (processes := await self.haproxy.processes()):
            old_workers = len(processes.old_workers)
        return Observation(
            file=file,
            external_change=change,
            mismatch=mismatch,
            update=update,
            new_certificates=new_certificates,
            old_workers=old_workers,
            lacks_servers=old_workers >= settings.max_old_workers
            and await self.haproxy.lacks_servers(desired),
            now=trio.current_time(),
        )

    async def _compare_worker(
        self, desired: bytes, *, is_full: bool
    ) -> tuple[WorkerSnapshot, Mismatch | None]:
        worker = await self.running.snapshot(desired, None if is_full else ())
        mismatch = await self.running.mismatch(desired, worker)
        if not is_full and mismatch is not None and mismatch.kind is MismatchKind.SERVERS:
            return await self._compare_worker(desired, is_full=True)  # the difference may be gone by now
        return worker, mismatch

    async def reload(self, content: bytes, *, must_reload: bool = False) -> float:
        """Make HAProxy load `content`, which haproxy.cfg must already have. Return the seconds it took.

        A worker that already runs `content` is replaced only with `must_reload`.

        Raises:
            UnreachableError: the master does not respond.
            HAProxyError: the reload failed, or the new worker does not run `content`.
        """
        # The reload has its own timeout. If it were cancelled here, HAProxy would continue with it anyway.
        with trio.CancelScope(shield=True):
            must_reload |= not await self.running.is_trusted(content, await self.haproxy.identity())
            # Read before the reload, so that a renewal during the reload causes another reload.
            certificates = await self.certificates.digest(content)
            async with self.admin_states.reloading() as states:
                previous = await self.running.last_good()
                result = await self.haproxy.load_config(content, previous, states, must_reload=must_reload)
                worker = await self.haproxy.identity()
                is_unchanged = await trio.to_thread.run_sync(self.file.read) == content
                if worker is not None and worker.pid == result.worker and is_unchanged:
                    await self.running.record_start(worker, content)
                    if certificates is not None:
                        await self.certificates.record(worker, certificates)
        return result.seconds
