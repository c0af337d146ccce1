"""Follows a person's haproxy.cfg: an edit is tried, and then in force without a signal; nothing undoes it.

So are edits of other files that HAProxy reads, as far as they change what our lines should say. An edit that
does not work changes nothing but the log: HAProxy goes on with what it has, and the file stays as its owner
left it. It is tried again: the cause may be elsewhere, such as a missing certificate.
"""

import logging
import math
import os
from collections.abc import Callable
from pathlib import Path

import trio

from gossip.errors import ConfigError, GossipError
from gossip.safe_read import read_bounded
from lb.config import LbConfig
from lb.controller import Controller
from lb.daemon.base_config import BaseConfig, variables_of
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.includes import FileSet, read_file_set
from lb.haproxy.config.managed_block import has_marks, only_marked
from lb.haproxy.files.config_file import MAX_CONFIG_BYTES
from lb.haproxy.files.directory import SwapError
from lb.haproxy.files.external_edit import OnForeignEdit, keep_edit
from lb.haproxy.process.inspection import files_read_by, has_our_network
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.change_detector import OWNERS_EDIT, owned
from lb.policy.plan import Plan, PlanConfig

log = logging.getLogger("lb")

LOOK_INTERVAL = 0.5
"""Seconds between two looks. An edit counts when two in a row find the same: an editor may be writing."""
RETRY_INTERVAL = 30.0
_EDITED = "its owner edited the file"

Stamp = tuple[str, int, int, int]


class ConfigWatcher:
    """Brings the edits of the file behind `source` into effect.

    `plan_config` is without what the file itself has; `config` returns the settings in force.
    """

    def __init__(
        self,
        source: BaseConfig,
        plan_config: PlanConfig,
        config: Callable[[], LbConfig],
        deployment: ConfigApplier,
        controller: Controller,
        balancer: HAProxyBalancer,
    ) -> None:
        self.source = source
        self._plan_config = plan_config
        self._config = config
        self._file = deployment.custody.file
        self._custody = deployment.custody
        self._deployment = deployment
        self._controller = controller
        self._balancer = balancer
        self._files: tuple[Path, ...] = ()  # all that HAProxy reads, as far as it was seen

    async def run(self) -> None:
        """Look until cancelled; without a person's file, there is nothing to do."""
        if self.source.followed is None:
            return
        seen = await trio.to_thread.run_sync(self._look)
        done = seen if self.source.files.is_known or not self._files else ()
        retry_at = math.inf
        while True:
            await trio.sleep(LOOK_INTERVAL)
            before, seen = seen, await trio.to_thread.run_sync(self._look)
            if seen != done and self._custody.cause == OWNERS_EDIT:
                # If he has taken his edit back, he may reload next: our servers there are from before it.
                self._deployment.look_again()
            if seen == before and (seen != done or trio.current_time() >= retry_at):
                done = seen
                works = await self._take()
                retry_at = math.inf if works else trio.current_time() + RETRY_INTERVAL

    async def _take(self) -> bool:
        """Bring the present content into effect; return whether it works."""
        try:
            content, files = await trio.to_thread.run_sync(self._read)
            before = self.source.files
            has_news = (files.others, files.is_known) != (before.others, before.is_known)
            if self.source.is_shared and not has_news and self._has_only_our_changes(content):
                self._deployment.refused_edit = ""  # he has taken it back
                return True
            source = self.source.renewed(self._config(), content, files)
            plan_config = source.with_own(self._plan_config)
            plan = self._controller.replanned(plan_config)
            await trio.to_thread.run_sync(self._try, source, plan, content)
        except GossipError as error:
            self._refuse(str(error))
            return False
        if source.is_shared:
            self._custody.accept(content, self._config().sockets.state_file)
        self.source = source
        self._deployment.refused_edit = ""
        self._controller.reconfigure(plan_config)
        # Not `plan`: servers may have come and gone while HAProxy judged the edit.
        self._balancer.use_renderer(source.renderer, _EDITED, self._controller.decisions.plan)
        return True

    def _look(self) -> tuple[Stamp, ...]:
        """Return what changes with the person's file, and with those that HAProxy reads besides ours."""
        assert self.source.followed is not None
        config = self._config()
        # While HAProxy is away, it counts as one that will read the same files again.
        self._files = files_read_by(config.sockets.present_master(), config.target) or self._files
        others = [_stamp(path) for path in self._files if path != config.target]
        return (_stamp(self.source.followed), ("", len(self._files), 0, 0), *others)

    def _read(self) -> tuple[bytes, FileSet]:
        assert self.source.followed is not None
        if self.source.is_shared:
            self._file.follow_link(self.source.followed)
        content = read_bounded(self.source.followed, "configuration", MAX_CONFIG_BYTES)
        config = self._config()
        variables = variables_of(config) or self.source.files.variables
        return content, read_file_set(self._files, config.target, variables, is_alone=config.start_haproxy)

    def _has_only_our_changes(self, content: bytes) -> bool:
        """Return whether the owner's lines are as before; other changes are undone as in a file of ours."""
        if content == self._custody.left:
            return True
        if owned(content) is None or owned(content) != owned(self._custody.left):
            return False
        self._deployment.look_again()
        return True

    def _try(self, source: BaseConfig, plan: Plan, content: bytes) -> None:
        """Let HAProxy judge the edit, and keep a copy of what would be lost; blocks.

        Raises:
            GossipError: it does not work.
        """
        try:
            self._file.validate(content)  # alone, so that HAProxy names the lines as the owner sees them
        except SwapError as error:
            reason = str(error).replace(str(self._file.target), str(source.followed))
            raise ConfigError(reason) from error
        wanted = source.renderer.render(plan).content
        before = self.source.renderer.render(plan.emptied()).content
        can_try = has_our_network(self._config().sockets.present_master())
        if can_try and (problem := find_unbindable(before, wanted, source.files.variables)):
            raise ConfigError(problem)
        self._file.validate(wanted)
        left = self._custody.left
        if source.is_shared and left and has_marks(content) and only_marked(content) != only_marked(left):
            if self._config().on_foreign_edit is OnForeignEdit.HOLD:
                raise ConfigError("marked lines were edited, too (see --on-foreign-edit)")
            keep_edit(self._file, left, content)

    def _refuse(self, reason: str) -> None:
        if reason != self._deployment.refused_edit:
            self._deployment.refused_edit = reason
            extra = {"event": "lb.refused", "file": self.source.followed, "reason": reason}
            do = "correct the file: until then haproxy goes on as before, but could not be started again"
            log.error("the edited configuration does not work: nothing changes", extra={**extra, "do": do})


def _stamp(path: Path) -> Stamp:
    """Return what changes with the file at the end of all links."""
    target = os.path.realpath(path)
    try:
        status = Path(target).stat()
    except OSError:
        return target, 0, 0, 0
    return target, status.st_ino, status.st_mtime_ns, status.st_size
