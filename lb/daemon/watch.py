"""Passes edits of the operator's haproxy.cfg to `CurrentSite`, without a signal.

`lb.site.mode` explains what each kind of edit does, also one of the lines that gossip-lb manages.

The other files that HAProxy reads are watched too, because they can change what the managed blocks must
contain. After a rejected edit, HAProxy keeps its configuration, and the file stays as the operator left it.
The edit is retried, because the cause may be elsewhere, such as a missing certificate.
"""

import logging
import math
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from gossip.errors import GossipError
from lb.daemon.current_site import CurrentSite
from lb.haproxy.process.inspection import running_master
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.change_detector import ChangeDetector
from lb.system.file_watch import WatchedFiles, is_being_written, stamps_of

log = logging.getLogger("lb")

POLL_INTERVAL = 0.5
"""Seconds between two polls while files change. Otherwise the watcher waits for the kernel's report.

An edit is applied once its writer has closed the file, and the file is unchanged between two polls.
"""
RETRY_INTERVAL = 30.0


class EditWatcher:
    """Watches the operator's haproxy.cfg. A Jinja2 template is read only by a reload."""

    def __init__(self, current: CurrentSite, applier: ConfigApplier, changes: ChangeDetector) -> None:
        self._current = current
        self._applier = applier
        self._changes = changes
        self._files: tuple[Path, ...] = ()  # the files that HAProxy was last seen to read
        self._named_paths: tuple[Path, ...] = ()  # the files and directories on its command line

    async def run(self) -> None:
        """Apply edits until cancelled."""
        while True:
            path = self._current.site.mode.user_config_path
            async with trio.open_nursery() as nursery:
                if path is not None:
                    nursery.start_soon(self._watch, path)
                while self._current.site.mode.user_config_path == path:
                    await self._current.installed.wait()
                nursery.cancel_scope.cancel()

    async def _watch(self, path: Path) -> None:
        watched_paths, fingerprint = partial(self._watched_paths, path), partial(self._fingerprint, path)
        with WatchedFiles(watched_paths, fingerprint, POLL_INTERVAL) as files:
            first = await files.poll()
            has_unread_files = bool(self._files) and not self._current.site.files.is_known
            # The operator may have edited their own haproxy.cfg since the site was loaded.
            must_compare = has_unread_files or self._current.site.mode.keeps_existing_lines
            known, retry_at = None if must_compare else first, math.inf
            while True:
                known, retry_at = await files.settled_change(known, retry_at, self._note_writing), math.inf
                try:
                    await self._current.apply_edit()
                except GossipError as error:
                    self._reject(path, str(error))
                    retry_at = trio.current_time() + RETRY_INTERVAL

    def _note_writing(self) -> None:
        # Servers are not written to the file while an edit is pending. If the operator has just undone that
        # edit, update the servers now, before the operator reloads HAProxy.
        if self._changes.has_pending_edit:
            self._applier.check_now()

    def _watched_paths(self, path: Path) -> Sequence[Path]:
        settings = self._current.site.settings
        master = running_master(settings.sockets.existing_master(), settings.target)
        # While HAProxy is not running, assume that it will read the same files again.
        if master is not None and master.files:
            self._files, self._named_paths = master.files, master.paths
        # A master that starts with other files creates its socket anew.
        sockets = (settings.sockets.master, *settings.sockets.other_masters)
        return (path, *self._files, *self._named_paths, *sockets)

    def _fingerprint(self, path: Path, _watched: Sequence[Path]) -> object:
        """Return a value that changes with the files, and with each poll while one is being written."""
        paths = (path, *(other for other in self._files if other != self._current.site.settings.target))
        return object() if any(map(is_being_written, paths)) else (self._files, stamps_of(paths))

    def _reject(self, path: Path, reason: str) -> None:
        before = self._applier.status
        self._applier.note_edit_result(reason)
        if self._applier.status != before:
            do = "correct the file; until then HAProxy keeps its configuration, but cannot be restarted"
            extra = {"event": "lb.refused", "file": path, "reason": reason, "do": do}
            log.error("the edited configuration does not work: nothing changes", extra=extra)
