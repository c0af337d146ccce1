"""Applies an operator's edit of a user-managed haproxy.cfg or template, without waiting for SIGHUP.

`lb.haproxy.sync.change_detector` handles manual edits of the lines that gossip-lb manages.

The watcher also follows the other files that HAProxy reads, because they can change what the managed blocks
must contain. HAProxy validates each edit first. If it rejects the edit, it keeps its current configuration,
and the file stays as the operator left it. The watcher retries a rejected edit, because the cause may be
elsewhere, such as a missing certificate.
"""

import logging
import math
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import trio

from gossip.errors import ConfigError, GossipError
from gossip.safe_read import read_bounded
from lb.config import LbConfig
from lb.controller import Controller
from lb.daemon.base_config import BaseConfig, variables_of
from lb.file_watch import Stamps, WatchedFiles, stamps_of
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.includes import FileSet, read_file_set
from lb.haproxy.config.managed_block import extract_managed_lines, has_managed_block
from lb.haproxy.files.config_file import MAX_CONFIG_BYTES
from lb.haproxy.files.edit_backup import OnForeignEdit, back_up_edit
from lb.haproxy.process.inspection import running_master, shares_network_namespace
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.change_detector import has_same_user_lines
from lb.haproxy.sync.target import SyncTarget
from lb.policy.plan import Plan, PlanConfig
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")

POLL_INTERVAL = 0.5
"""Seconds between two polls while files change. Otherwise the watcher waits for the kernel's report.

An edit is applied only once the file is unchanged between two polls, because an editor may still be writing.
"""
RETRY_INTERVAL = 30.0
_EDITED = "the operator edited the file"


class ConfigWatcher:
    """Owns the current base configuration, and watches the file from which it was read.

    `plan_config` is the base for planning. The watcher adds the file's own servers and listeners to it after
    each edit. `config` returns the current settings.
    """

    def __init__(
        self,
        source: BaseConfig,
        plan_config: PlanConfig,
        config: Callable[[], LbConfig],
        target: SyncTarget,
        applier: ConfigApplier,
        controller: Controller,
        balancer: HAProxyBalancer,
    ) -> None:
        self._source = source
        self._watch = trio.CancelScope()
        self._plan_config = plan_config
        self._config = config
        self._applier = applier
        self._file, self._changes, self._haproxy = target.file, target.changes, target.haproxy
        self._controller = controller
        self._balancer = balancer
        self._files: tuple[Path, ...] = ()  # the files that HAProxy was last seen to read
        self._named_paths: tuple[Path, ...] = ()  # the files and directories on its command line

    @property
    def source(self) -> BaseConfig:
        """What haproxy.cfg is rendered from."""
        return self._source

    def use(self, source: BaseConfig) -> None:
        """Replace the base configuration. If `source` comes from another file, watch that file instead."""
        if source.followed != self._source.followed:
            self._watch.cancel()
        self._source = source

    async def run(self) -> None:
        """Watch the files until cancelled. A Jinja2 template is not watched."""
        while True:
            with trio.CancelScope() as self._watch:
                if self.source.followed is None:
                    await trio.sleep_forever()
                else:
                    await self._follow(self.source.followed)

    async def _follow(self, path: Path) -> None:
        watched_paths, fingerprint = partial(self._watched_paths, path), partial(self._fingerprint, path)
        with WatchedFiles(watched_paths, fingerprint, POLL_INTERVAL) as files:
            first = await files.poll()
            has_unread_files = bool(self._files) and not self.source.files.is_known
            known, retry_at = None if has_unread_files else first, math.inf
            while True:
                known = await files.settled_change(known, retry_at, self._note_writing)
                works = await self._apply_edit(path)
                retry_at = math.inf if works else trio.current_time() + RETRY_INTERVAL

    def _note_writing(self) -> None:
        # Servers are not written to the file while an edit is pending. If the operator has just undone that
        # edit, update the servers now, before the operator reloads HAProxy.
        if self._changes.has_pending_edit:
            self._applier.check_now()

    async def _apply_edit(self, path: Path) -> bool:
        """Apply the file's current content, and return whether it works."""
        settings = self._config()
        try:
            content, files = await trio.to_thread.run_sync(self._read, path)
            await trio.lowlevel.checkpoint()  # a reload may have switched to another file
            before = self.source.files
            others_changed = (files.others, files.is_known) != (before.others, before.is_known)
            if self.source.is_shared and not others_changed and self._has_unchanged_user_lines(content):
                self._applier.note_edit_result(None)  # the operator has undone the edit
                return True
            source = self.source.renewed(self._config(), content, files)
            plan_config = source.with_static_entries(self._plan_config)
            plan = await self._controller.replanned(plan_config)
            await trio.to_thread.run_sync(self._validate, source, plan, content)
            await self._balancer.prepare_renderer(source.renderer, plan)
        except GossipError as error:
            self._reject(str(error))
            return False
        if self._config() is not settings:  # a reload came in between, and may have added backends
            return await self._apply_edit(path)
        if source.is_shared:
            self._changes.accept_edit(content)
            self._haproxy.use_state_file(
                self._config().sockets.state_file
            )  # a symbolic link may have changed
        self.use(source)
        self._applier.note_edit_result(None)
        self._controller.reconfigure(plan_config)
        # Use the controller's current plan, not `plan`, because servers may have changed during validation.
        self._balancer.use_renderer(source.renderer, _EDITED, self._controller.decisions.plan)
        return True

    def _watched_paths(self, path: Path) -> Sequence[Path]:
        config = self._config()
        master = running_master(config.sockets.existing_master(), config.target)
        # While HAProxy is not running, assume that it will read the same files again.
        if master is not None and master.files:
            self._files, self._named_paths = master.files, master.paths
        # A master that starts with other files creates its socket anew.
        sockets = (config.sockets.master, *config.sockets.other_masters)
        return (path, *self._files, *self._named_paths, *sockets)

    def _fingerprint(self, path: Path, _watched: Sequence[Path]) -> tuple[Sequence[Path], Stamps]:
        """Return a value that changes with the operator's file and with the other files of HAProxy."""
        others = [other for other in self._files if other != self._config().target]
        return self._files, stamps_of((path, *others))

    def _read(self, path: Path) -> tuple[bytes, FileSet]:
        if self.source.is_shared:
            self._file.follow_link(path)
        content = read_bounded(path, "configuration", MAX_CONFIG_BYTES)
        config = self._config()
        variables = variables_of(config) or self.source.files.variables
        return content, read_file_set(self._files, config.target, variables, is_alone=config.start_haproxy)

    def _has_unchanged_user_lines(self, content: bytes) -> bool:
        """Return whether the operator's lines are unchanged.

        If only the managed blocks were edited, ask the `ConfigApplier` to restore them.
        """
        if content == self._changes.expected:
            return True
        if not has_same_user_lines(content, self._changes.expected):
            return False
        self._applier.check_now()
        return True

    def _validate(self, source: BaseConfig, plan: Plan, content: bytes) -> None:
        """Have HAProxy validate the edit, and save a copy of edited managed blocks. This method blocks.

        Raises:
            GossipError: the edit does not work.
        """
        try:
            # Validate the file exactly as the operator wrote it, so that line numbers in errors match.
            self._file.validate(content)
        except SwapError as error:
            reason = str(error).replace(str(self._file.target), str(source.followed))
            raise ConfigError(reason) from error
        wanted = source.renderer.render(plan)
        before = self.source.renderer.render(plan.emptied())
        can_try = shares_network_namespace(self._config().sockets.existing_master())
        if can_try and (problem := find_unbindable(before, wanted, source.files.variables)):
            raise ConfigError(problem)
        self._file.validate(wanted)
        left = self._changes.expected
        if (
            source.is_shared
            and left
            and has_managed_block(content)
            and extract_managed_lines(content) != extract_managed_lines(left)
        ):
            if self._config().on_foreign_edit is OnForeignEdit.HOLD:
                raise ConfigError(
                    "the edit changes lines inside a block that gossip-lb manages (see --on-foreign-edit)"
                )
            back_up_edit(self._file, left, content)

    def _reject(self, reason: str) -> None:
        before = self._applier.status
        self._applier.note_edit_result(reason)
        if self._applier.status != before:
            extra = {"event": "lb.refused", "file": self.source.followed, "reason": reason}
            do = "correct the file; until then HAProxy keeps its configuration, but cannot be restarted"
            log.error("the edited configuration does not work: nothing changes", extra={**extra, "do": do})
