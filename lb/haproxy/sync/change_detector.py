"""What belongs to us on this machine: the file as we left it, and the servers of the worker that reads it.

`Deployment` makes its changes through it, so they are known to be ours. Any other change is somebody else's:
a copy of it is kept before anything is replaced, and `inspect` names it.
"""

import logging
from collections import deque
from contextlib import suppress
from pathlib import Path

import trio

from gossip.errors import ConfigError
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.servers_state import parse_servers
from lb.haproxy.config.managed_block import has_marks, without_marked
from lb.haproxy.config.parser import digest_variable, embedded_digest
from lb.haproxy.files.config_file import ConfigFile, Swapped
from lb.haproxy.files.external_edit import RUNTIME, keep_edit
from lb.haproxy.files.origin import read_from_disk
from lb.haproxy.sync.admin_states import Worker

log = logging.getLogger("lb.deploy.custody")

OWNERS_EDIT = "its owner has changed it"
"""What `Custody.inspect` says of an edit that is not undone: `lb.daemon.config_watcher` applies it."""
TOOLS_LOSSES = 2
"""How often the marked lines disappear until somebody's tool must be the cause."""


class Custody:
    """Our part of one configuration file and one HAProxy. One task at a time may call it, `worker` aside."""

    __slots__ = (
        "_earlier",
        "_haproxy",
        "_kept",
        "_left",
        "_losses",
        "_servers_seen",
        "cause",
        "file",
        "is_shared",
        "is_verified",
        "worker",
    )

    def __init__(self, file: ConfigFile, haproxy: HAProxy) -> None:
        self.is_verified = False  # whether the last `inspect` found file, worker and servers as in the goal
        self.cause = ""  # somebody else's change, in words; "" once it was undone
        self.is_shared = False  # whether only the marked lines of the file are ours
        self.file = file
        self._haproxy = haproxy
        self._left: bytes | None = None  # the file as we left it
        # What the file had before, which others may have reloaded while our reload waited; last used first.
        self._earlier: deque[bytes | None] = deque(maxlen=3)
        self._kept: tuple[bytes | None, ...] = ()  # foreign contents of which there is a copy
        self._losses = 0  # how often the marked lines were gone
        self.worker = Worker(file, haproxy)
        self._servers_seen = ""

    @property
    def way_out(self) -> str:
        """The remedy for a person while this is held."""
        good, target = self.file.good_path, self.file.target
        return f"copy {good} to {target}, or restart with --on-foreign-edit=restore"

    async def inspect(self, goal: bytes) -> str:
        """Return somebody else's change in words, "" if there is none; a copy of it is kept.

        Raises:
            SwapError: it cannot be read, or a copy cannot be written.
        """
        self.is_verified = False
        self.cause = await trio.to_thread.run_sync(self._inspect_file, goal)
        if not self.cause and self._left == goal:
            self.cause = await self._inspect_servers(goal)
        return self.cause

    async def swap(self, content: bytes) -> Swapped:
        """Swap the file, but only if we left its content there or have a copy of it.

        Raises:
            ChangedError: somebody else has just changed it.
            SwapError: as `ConfigFile.swap`.
        """
        may_replace = (self._left, *self._kept)
        done = await trio.to_thread.run_sync(lambda: self.file.swap(content, may_replace=may_replace))
        if self._left != content:
            self._earlier.appendleft(self._left)
        self._left = content
        return done

    async def running(self) -> bytes | None:
        """Return the content that the worker says it runs, None if that is none of ours."""
        good = await trio.to_thread.run_sync(self.file.read_good)
        shown = [each for each in dict.fromkeys((self._left, good)) if each and await self.worker.shows(each)]
        # The owner's edit has the digest of the file that he began with: the record tells them apart.
        if len(shown) > 1 and not await self.worker.doubt(shown[1]):
            return good
        return shown[0] if shown else await self._running_earlier()

    async def _running_earlier(self) -> bytes | None:
        for content in tuple(self._earlier):
            if content and await self.worker.shows(content):
                with suppress(ValueError):  # an edit may have pushed it out meanwhile
                    self._earlier.remove(content)
                self._earlier.appendleft(content)
                return content
        return None

    def accept(self, content: bytes, state_file: Path) -> None:
        """Permit that the file's present `content` is replaced: its owner's edit is in the next one.

        The next one names `state_file`, which is elsewhere if a symbolic link was changed.
        """
        self._earlier.appendleft(self._left)
        self._left = content
        self._haproxy.keep_state_in(state_file)

    @property
    def left(self) -> bytes | None:
        """The file as we left it, None if that is not known yet."""
        return self._left

    def settle(self) -> None:
        """Forget the changes that were undone."""
        self.cause = ""
        self._servers_seen = ""
        self._kept = ()

    def _inspect_file(self, goal: bytes) -> str:
        found = read_from_disk(self.file)
        present = found.content
        if self._left is None:
            self._left = found.left
        if present in (self._left, goal):
            self._left = present
            return ""
        if self.is_shared:
            if owned(present) is None or owned(present) != owned(self._left):
                return OWNERS_EDIT
            if present is not None and not has_marks(present):
                self._note_loss(present)
                return "the marked lines were removed"
        if present not in self._kept:
            keep_edit(self.file, self._left, present)
            self._kept = (present,)
        return "hand edit" if present else "file was emptied" if present == b"" else "file was removed"

    def _note_loss(self, present: bytes) -> None:
        """Permit that the marked lines are added again: no line is lost, so there is no copy."""
        if present in self._kept:
            return
        self._kept = (present,)
        self._losses += 1
        if self._losses == TOOLS_LOSSES:
            do = "let it write another file, and give that one as --template"
            extra = {"file": self.file.target, "do": do}
            log.warning("the marked lines were removed again: a tool seems to write this file", extra=extra)

    async def _inspect_servers(self, goal: bytes) -> str:
        """Look for servers that were added, removed or moved in a worker that is otherwise ours."""
        try:
            digest = await self._haproxy.runtime.digest(digest_variable(goal))
            if digest is None or digest != embedded_digest(goal) or await self.worker.doubt(goal):
                return ""
            table = await self._haproxy.runtime.servers_table()
            changed = self._haproxy.compare(goal, parse_servers(table))
        except HAProxyError:
            return ""
        self.is_verified = not changed
        if changed and changed != self._servers_seen:
            self._servers_seen = changed
            copy = await trio.to_thread.run_sync(self.file.keep_copy, table.encode(), RUNTIME)
            extra = {"event": "lb.foreign_edit", "copy": copy, "diff": changed}
            log.warning("servers changed at run time by somebody else", extra=extra)
        return f"servers changed at runtime: {changed}" if changed else ""


def owned(content: bytes | None) -> bytes | None:
    """Return the owner's lines of a shared file; None if nobody can tell which those are."""
    try:
        return None if content is None else without_marked(content)
    except ConfigError:
        return None
