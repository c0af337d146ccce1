"""Gives several tasks one shared, stored `WorkerRecord`."""

import logging

import trio
from msgspec.structs import replace

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.worker_record import WorkerRecord, read_record, write_record
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")


class WorkerRecordStore:
    """Caches the record of the worker that reads `file`, and writes each change through."""

    def __init__(self, file: ConfigFile) -> None:
        self._file = file
        self._record: WorkerRecord | None = None
        self._is_staged = False  # whether `_record` has changes that the next `update` must write
        self._write_lock = trio.Lock()

    async def read(self) -> WorkerRecord:
        """Return the current record."""
        if self._record is None:
            stored = await trio.to_thread.run_sync(read_record, self._file)
            self._record = self._record or stored  # another task may have read and updated it meanwhile
        return self._record

    async def stage(self, **fields: object) -> None:
        """Change some fields of the record, and leave it to the next `update` to store them."""
        self._record, self._is_staged = replace(await self.read(), **fields), True

    async def update(self, **fields: object) -> None:
        """Change some fields of the record. If the record cannot be stored, it is kept in memory."""
        record: WorkerRecord = replace(await self.read(), **fields)
        if record == self._record and not self._is_staged:
            return
        self._record, self._is_staged = record, False
        async with self._write_lock:  # two tasks write, and the last write must have the newest record
            try:
                await trio.to_thread.run_sync(write_record, self._file, self._record)
            except SwapError as error:
                log.warning("cannot record the worker", extra={"reason": str(error)})
