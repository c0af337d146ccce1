"""Keeps other users from reading a password in haproxy.cfg (the *target*), or in a copy of that file.

Other users always lose their access to a copy with a password. They lose their access to the target only if
gossip-lb generates the target, and knows HAProxy's user. HAProxy could otherwise lose its access too.
"""

import logging
import os
import re
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from gossip.system.safe_read import open_without_blocking
from lb.haproxy.config.parser import COOKIE_KEY
from lb.haproxy.files.permissions import hide_from_others
from lb.haproxy.files.swap import MAX_CONFIG_BYTES
from lb.state_files.directory import Directory, SwapError

log = logging.getLogger("lb")

_SECRET = re.compile(rb"(password|stats\s+auth|dynamic-cookie-key(?! %s\n))[ \t]" % COOKIE_KEY.encode())
"""Matches a line with a secret. The built-in template's cookie key is public."""

FindUser = Callable[[], int | None]
"""Returns the ID of the user as which HAProxy reads the target, or None while that user is unknown."""


class Passwords:
    """Hides the passwords in the directory `files`. `target` returns the current path of haproxy.cfg."""

    def __init__(self, files: Directory, target: Callable[[], Path]) -> None:
        self._files = files
        self._target = target
        self._find_user: FindUser | None = None  # None if the target is the operator's own file
        self._has_warned = False

    def use_haproxy_user(self, find_user: FindUser | None) -> None:
        """Hide a password in the target from now on. With None, the target keeps its permissions."""
        self._find_user = find_user

    def hide_in_target(self) -> None:
        """Hide a password in a generated target, or else log a warning.

        A swap hides the password too, but only if HAProxy's user is known at that moment.
        """
        if self._find_user is None:
            return
        target = self._target()
        is_hidden = self._hide_in_file(target.name)
        if not is_hidden and not self._has_warned:
            extra = {"file": target, "do": "give the file a group that only HAProxy is in, and mode 640"}
            log.warning("other users can read a password in haproxy.cfg", extra=extra)
        self._has_warned = not is_hidden

    def _hide_in_file(self, name: str) -> bool:
        """Apply `hide` to the existing file `name`. A file that cannot be read counts as hidden."""
        with suppress(OSError, SwapError):
            content = self._files.read(name, MAX_CONFIG_BYTES) or b""
            with open_without_blocking(name, self._files.open) as file:
                return self.hide(file.fileno(), name, content)
        return True

    def hide(self, fd: int, name: str, content: bytes) -> bool:
        """Restrict the open file if `content` has a password. Return False if others can still read it."""
        found = os.fstat(fd)
        if not found.st_mode & stat.S_IROTH or not _SECRET.search(content):
            return True
        if name != self._target().name:
            return hide_from_others(fd, reader=found.st_uid)
        reader = None if self._find_user is None else self._find_user()
        return reader is not None and hide_from_others(fd, reader=reader)
