"""The agent's flight recorder, which dumps a `gossip.recording` on a signal or a control socket request.

The snapshot is taken atomically between two inputs to the node. A thread then hashes and writes it.
"""

import logging
import time
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import trio

from gossip.errors import os_reason
from gossip.recording.recorder import Recorder, RecorderSnapshot, record
from gossip.recording.recording import encode_recording, recording_name, write_recording
from gossip.serf.node import SerfNode
from gossip.serving.http_message import BINARY, Request, Response, Routes, error_response

DUMP_PATH = "/v1/record/dump"

log = logging.getLogger("gossip.agent")


class FlightRecorder:
    """Dumps one agent's recording, one dump at a time. There is nothing to dump until `record` is called."""

    def __init__(self, folder: Path) -> None:
        self.recorder: Recorder | None = None
        self._directory = folder
        self._busy = trio.Lock()
        self._thread = trio.CapacityLimiter(1)
        self._requested = trio.Event()
        self._has_dumped_bug = False

    def record(self, node: SerfNode) -> SerfNode:
        """Start recording `node`, and return the wrapped node that the driver must use."""
        self.recorder = Recorder(node)
        return record(node, self.recorder)

    @property
    def routes(self) -> Routes:
        """The routes for the control socket."""
        return {("POST", DUMP_PATH): self._handle_dump}

    def request_dump(self) -> None:
        """Schedule a dump and return immediately. Requests that arrive before it starts are merged."""
        self._requested.set()

    def dump_after_bug(self) -> None:
        """Schedule a dump after a bug, once per run, so that a repeated bug cannot fill the disk."""
        if self.recorder is not None and not self._has_dumped_bug:
            self._has_dumped_bug = True
            self.request_dump()

    async def run(self) -> None:
        """Write the requested dumps until cancelled."""
        while True:
            await self._requested.wait()
            self._requested = trio.Event()
            await self._write()

    def dump_before_exit(self) -> None:
        """Write a dump synchronously. Call this when the agent is about to exit because of a bug."""
        if self.recorder is None:
            return
        capture = _capture(self.recorder)
        path = self._path(capture)
        try:
            write_recording(path, capture.encoded())
        except OSError as error:
            _log_write_error(path, error)
        else:
            log.error("recording of the bug written", extra={"file": path})

    async def _write(self) -> None:
        if self.recorder is None:
            log.warning("cannot dump a recording: the agent does not record (see --record)")
            return
        async with self._busy:
            capture = _capture(self.recorder)
            path = self._path(capture)
            data = await trio.to_thread.run_sync(capture.encoded, limiter=self._thread)
            try:
                # A hung disk must not delay the agent's shutdown.
                await trio.to_thread.run_sync(
                    write_recording, path, data, abandon_on_cancel=True, limiter=self._thread
                )
            except OSError as error:
                _log_write_error(path, error)
                return
        log.info("recording written", extra={"file": path, "bytes": len(data)})

    async def _handle_dump(self, _request: Request) -> Response:
        if self.recorder is None:
            return error_response(HTTPStatus.CONFLICT, "this agent does not record: start it with --record")
        async with self._busy:
            capture = _capture(self.recorder)
            data = await trio.to_thread.run_sync(capture.encoded, limiter=self._thread)
            return Response(data, content_type=BINARY)

    def _path(self, capture: "_Capture") -> Path:
        return self._directory / recording_name(capture.snapshot.node, capture.at)


class _Capture(NamedTuple):
    """A snapshot and its time, by the wall clock and by the node's clock."""

    snapshot: RecorderSnapshot
    at: str
    now: float

    def encoded(self) -> bytes:
        return encode_recording(*self)


def _capture(recorder: Recorder) -> _Capture:
    return _Capture(recorder.snapshot(), _wall_clock(), trio.current_time())


def _wall_clock() -> str:
    now = time.time()
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03d}Z"


def _log_write_error(path: Path, error: OSError) -> None:
    log.error(
        "cannot write the recording (see --record-dir)", extra={"file": path, "reason": os_reason(error)}
    )
