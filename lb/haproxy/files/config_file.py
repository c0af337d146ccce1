"""Replaces haproxy.cfg atomically, so that no reader ever sees a partly written file.

The new content is written to a temporary file in the same directory (the *candidate*), validated by HAProxy,
and renamed over haproxy.cfg (the *target*). After a crash or on a full disk, readers find either the old file
or the new file.

A rename can never work if the target is a mount point or the directory is read-only. `ConfigFile.open`
reports that at startup rather than at the first change. This module knows nothing about members, templates or
the running HAProxy.
"""

import hashlib
import logging
import os
from collections.abc import Collection
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from secrets import token_hex
from time import gmtime, perf_counter, strftime

from msgspec import Struct

from gossip.atomic_file import path_exists
from gossip.errors import ConfigError, is_transient, os_reason
from lb.haproxy.files.directory import Directory, SwapError
from lb.haproxy.files.permissions import copy_permissions
from lb.haproxy.process.validate import Validator

log = logging.getLogger("lb")

MAX_CONFIG_BYTES = 4 * 1024 * 1024
"""A thousand servers take about 100 kB, so a larger file indicates a broken template."""
NEW_FILE_MODE = 0o640
TEMP_PREFIX = ".lb."
TEMP_SUFFIX = ".tmp"
GOOD_NAME = ".lb.good"
MAX_COPIES = 100
"""Maximum number of backups of each kind. Backups are never deleted, so at the limit no more are made.

A file that needs a backup is then no longer overwritten.
"""


class RejectedError(SwapError):
    """The candidate is too large, or HAProxy rejected it. The target is unchanged."""

    def __init__(self, reason: str) -> None:
        super().__init__("validate", reason)


class ChangedError(SwapError):
    """Another process changed the target during the swap. The target has that process's content."""

    def __init__(self, reason: str) -> None:
        super().__init__("replace", reason)


class Swapped(Struct, frozen=True):
    """The result of a swap. Durations are in seconds. Digests are the hex SHA-256 of the whole file."""

    changed: bool
    digest: str
    previous: str | None
    validated_in: float
    took: float


class ConfigFile:
    """The file that HAProxy reads. All changes to that file go through this class.

    Call `open` once, `swap` as often as needed, and `close` at the end. All methods block, so call them from
    a thread. Only one swap may run at a time.
    """

    __slots__ = ("_files", "_lost", "_validator", "directory", "good_path", "target")

    def __init__(self, target: Path, validator: Validator) -> None:
        # A rename onto a symbolic link would replace the link: use the file that it points to.
        self.target = Path(os.path.realpath(target))
        self.directory = self.target.parent
        self.good_path = self.directory / GOOD_NAME
        self._validator = validator
        self._files = Directory(self.directory)
        self._lost: tuple[str, ...] = ()  # attributes that could not be copied to the last candidate

    def open(self) -> str:
        """Lock the directory, remove stale temporary files, and verify that a swap can work.

        Returns:
            The reason why a swap would fail temporarily, such as a full disk, or "" if a swap would succeed.

        Raises:
            ConfigError: another gossip-lb holds the lock, or a swap can never work in this directory.
            StartError: the directory cannot be locked at the moment.
        """
        if not self.directory.is_dir():
            raise ConfigError(f"cannot write {self.target}: {self.directory} is not a directory (create it)")
        try:
            is_special_file = path_exists(self.target) and not self.target.is_file()
        except OSError as error:
            raise ConfigError(f"cannot write {self.target}: {os_reason(error)}") from None
        if is_special_file:
            raise ConfigError(f"cannot write {self.target}: it is not a regular file")
        self._files.hold()
        try:
            self._remove_stale_candidates()
            return self._probe()
        except BaseException:
            self.close()
            raise

    def follow_link(self, path: Path) -> None:
        """Switch to the file that `path` now resolves to, if that file is not the current target.

        Raises:
            ConfigError: the new target cannot be used (see `open`). The current target stays in use.
        """
        target = Path(os.path.realpath(path))
        if target == self.target:
            return
        new_file = ConfigFile(target, self._validator)
        if new_file.directory != self.directory:
            new_file.open()
            self._files.release()
            self._files = new_file._files
        self.target, self.directory, self.good_path = target, new_file.directory, new_file.good_path

    def close(self) -> None:
        """Release the lock."""
        self._files.release()

    def read(self) -> bytes | None:
        """Return the content of the target, or None if it does not exist.

        Raises:
            SwapError: the file cannot be read or exceeds `MAX_CONFIG_BYTES`, or the locked directory was
                replaced and cannot be used.
        """
        self._files.check()
        return self._read(self.target.name)

    def read_good(self) -> bytes | None:
        """Return the last known good configuration, or None if it is missing or unreadable."""
        return self._read_optional(self.good_path.name)

    def read_sibling(self, name: str) -> bytes | None:
        """Return the content of the file `name` next to the target, or None if it does not exist.

        Raises:
            SwapError: the file cannot be read or exceeds `MAX_CONFIG_BYTES`.
        """
        return self._read(name)

    def validate(self, content: bytes) -> tuple[str, ...]:
        """Validate `content` with HAProxy and return HAProxy's warnings. The target is not changed.

        Raises:
            RejectedError: `content` is invalid.
            SwapError: the candidate could not be written.
        """
        candidate = self._write_candidate(content)
        try:
            self._validate(candidate)
            return self._validator.warnings
        finally:
            self._files.unlink(candidate.name)

    def swap(
        self,
        content: bytes,
        *,
        may_replace: Collection[bytes | None] | None = None,
        should_validate: bool = True,
    ) -> Swapped:
        """Replace the target with `content`, unless the target already has that content.

        Args:
            content: the new configuration.
            may_replace: the contents that may be overwritten, where an item None stands for a missing file.
                By default, any content may be overwritten.
            should_validate: whether to validate `content` with HAProxy first.

        Returns:
            The result. `changed` is False if the file already had exactly these bytes.

        Raises:
            RejectedError: `content` is invalid. Nothing was changed.
            ChangedError: the target's content is not in `may_replace`, or changed right after the swap.
            SwapError: a system call failed. The error's `step` names the step.
        """
        start = perf_counter()
        digest = content_digest(content)
        present = self.read()
        previous = None if present is None else content_digest(present)
        if previous == digest:
            return Swapped(False, digest, previous, 0.0, perf_counter() - start)
        candidate = self._write_candidate(content)
        try:
            validating = perf_counter()
            if should_validate:
                self._validate(candidate)
            validated_in = perf_counter() - validating
            if self._read(candidate.name) != content:
                reason = "differs from what was written to it: another process is changing it"
                raise SwapError("rehash", f"{candidate} {reason}")
            if may_replace is not None and self.read() not in may_replace:
                raise ChangedError(f"{self.target} was changed by another process during the update")
            self._replace(candidate)
        finally:
            self._files.unlink(candidate.name)
        if self.read() != content:
            raise ChangedError(f"{self.target} was changed by another process right after the update")
        return Swapped(True, digest, previous, validated_in, perf_counter() - start)

    def save_good(self, content: bytes) -> None:
        """Save `content` as the last known good configuration. Call this once a worker has loaded it.

        Raises:
            SwapError: the file could not be written. The previous version is kept.
        """
        if self.read_good() == content:
            return
        self.write_sibling(self.good_path.name, content)

    def write_sibling(self, name: str, content: bytes) -> None:
        """Atomically write the file `name` next to the target, with the target's owner and mode.

        Raises:
            SwapError: the file could not be written. The previous version is kept.
        """
        candidate = self._write_candidate(content)
        try:
            self._files.rename(candidate.name, name)
        except OSError as error:
            self._files.unlink(candidate.name)
            raise SwapError("keep", f"cannot write {self.directory / name}: {error.strerror}") from error

    def back_up(self, content: bytes, kind: str) -> Path:
        """Back up `content` as ``<file>.<kind>-<UTC time>``, and return the path of the backup.

        The backup gets the target's owner and mode. Backups are never overwritten or deleted. If the newest
        backup already has this content, its path is returned.

        Raises:
            SwapError: the backup could not be written, or `MAX_COPIES` backups of this kind exist.
        """
        prefix = f"{self.target.name}.{kind}-"
        copies = sorted(name for name in self._files.names() if name.startswith(prefix))
        if copies and self._read_optional(copies[-1]) == content:
            return self.directory / copies[-1]
        if len(copies) >= MAX_COPIES:
            raise SwapError(
                "copy",
                f"{self.directory} has {len(copies)} files {prefix}*: delete those no longer needed",
            )
        stamp = strftime("%Y%m%dT%H%M%SZ", gmtime())
        candidate = self._write_candidate(content)
        try:
            for suffix in ("", *(f"-{number}" for number in range(2, MAX_COPIES + 2))):
                path = self.directory / f"{prefix}{stamp}{suffix}"
                with suppress(FileExistsError):  # a link, unlike a rename, never replaces a file
                    self._files.link(candidate.name, path.name)
                    return path
        except OSError as error:
            raise SwapError("copy", f"cannot keep a copy of {self.target}: {error.strerror}") from error
        finally:
            self._files.unlink(candidate.name)
        raise SwapError("copy", f"cannot keep a copy of {self.target}: all backup names are in use")

    def _write_candidate(self, content: bytes) -> Path:
        if len(content) > MAX_CONFIG_BYTES:
            raise RejectedError(
                f"a configuration of {len(content)} bytes exceeds the limit of {MAX_CONFIG_BYTES}"
            )
        self._files.check()
        candidate = self.directory / f"{TEMP_PREFIX}{token_hex(8)}{TEMP_SUFFIX}"
        try:
            fd = self._files.open(candidate.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError as error:
            raise SwapError(
                "write", f"cannot create a candidate in {self.directory}: {error.strerror}"
            ) from error
        try:
            with os.fdopen(fd, "wb") as out:
                out.write(content)
                out.flush()
                self._copy_permissions(out.fileno())
                os.fsync(out.fileno())
        except OSError as error:
            self._files.unlink(candidate.name)
            raise SwapError("write", f"cannot write the candidate {candidate}: {error.strerror}") from error
        return candidate

    def _copy_permissions(self, fd: int) -> None:
        """Give the candidate the same owner and permissions as the target."""
        try:
            old = self._files.open(self.target.name, os.O_RDONLY | os.O_NONBLOCK)
        except FileNotFoundError:
            os.fchmod(fd, NEW_FILE_MODE)
            return
        try:
            self._lost = copy_permissions(old, fd)
        finally:
            os.close(old)

    def _validate(self, candidate: Path) -> None:
        problem = self._validator.check(candidate, shown_as=self.target)
        if problem is not None:
            raise RejectedError(problem)

    def _replace(self, candidate: Path) -> None:
        try:
            self._files.rename(candidate.name, self.target.name)
        except OSError as error:
            raise SwapError(
                "replace", f"cannot rename {candidate} to {self.target}: {error.strerror}"
            ) from error
        if self._lost:
            extra = {"file": self.target, "lost": ",".join(self._lost)}
            log.warning("this user may not keep all that the file had", extra=extra)

    def _read(self, name: str) -> bytes | None:
        return self._files.read(name, MAX_CONFIG_BYTES)

    def _read_optional(self, name: str) -> bytes | None:
        """Return the content of an optional file. If it is unreadable, log a warning and return None."""
        try:
            return self._read(name)
        except SwapError as error:
            log.warning("cannot read a file of an earlier run", extra={"reason": str(error)})
            return None

    def _remove_stale_candidates(self) -> None:
        """Delete leftover candidates. This process holds the lock, so no other writer is using them."""
        with suppress(SwapError):  # leftover candidates are harmless
            for name in self._files.names():
                if name.startswith(TEMP_PREFIX) and name.endswith(TEMP_SUFFIX):
                    self._files.unlink(name)

    def _probe(self) -> str:
        """Write and rename a small test file, and check for conditions that would make a real swap fail."""
        if self.target.exists() and self._files.is_mount_point(self.target.name):
            raise ConfigError(
                f"cannot swap {self.target}: it is a mount point, and a rename over one fails (EBUSY); "
                f"mount the directory {self.directory} instead of the file"
            )
        try:
            candidate = self._write_candidate(b"probe\n")
            renamed = candidate.with_name(f"{TEMP_PREFIX}probe{TEMP_SUFFIX}")
            self._files.rename(candidate.name, renamed.name, sync=False)
            self._files.unlink(renamed.name)
        except SwapError as error:
            if isinstance(error.__cause__, OSError) and is_transient(error.__cause__):
                return str(error)
            raise ConfigError(
                f"{error} (the directory must be writable, and this user must be allowed to give a file "
                f"the owner of {self.target})"
            ) from error
        except OSError as error:
            reason = f"cannot rename within {self.directory}: {error.strerror}"
            if is_transient(error):
                return reason
            raise ConfigError(reason) from error
        return ""


@lru_cache(maxsize=2)  # each update needs the digests of the old and the new content several times
def content_digest(content: bytes) -> str:
    """Return the sha256 of the whole content, in hex."""
    return hashlib.sha256(content).hexdigest()
