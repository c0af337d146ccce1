"""Watches the system calls on a real directory, and knows what a power cut would leave of it.

A file keeps the content of its last fsync, and is empty without one. The directory keeps either its present
names or those of its last fsync, because a file system may write a rename before the file's content.
"""

import io
import os
import stat
from contextlib import contextmanager
from functools import partial

import pytest

from lb.state_files import directory

CALLS = ("open", "fchmod", "replace", "rename", "link", "unlink")


class Disk:
    def __init__(self, path):
        self.path = path
        self._readers = {}  # by inode; an open file's inode is not reused
        self._synced_content = {}  # by inode
        self._synced_names = {}

    def close(self):
        for reader in self._readers.values():
            os.close(reader)

    def read(self, name):
        path = self.path / name
        return path.read_bytes() if path.exists() else None

    def sync(self, name):
        """Make another process's write durable."""
        self._synced_names = self._names()
        if name in self._synced_names:
            self._synced_content[self._synced_names[name]] = self.read(name)

    def after_power_cut(self, *, keeps_renames):
        """Return the content by name that a power cut would leave now."""
        names = self._names() if keeps_renames else self._synced_names
        return {name: self._synced_content.get(inode, b"") for name, inode in names.items()}

    def possible_contents(self, name):
        """Return what a reader can find now, or after a power cut."""
        outcomes = (self.after_power_cut(keeps_renames=keeps) for keeps in (False, True))
        return {self.read(name), *(files.get(name) for files in outcomes)}

    def cut_power(self, *, keeps_renames):
        files = self.after_power_cut(keeps_renames=keeps_renames)
        for name in self._names():
            (self.path / name).unlink()
        self._synced_names = {}
        for name, content in files.items():
            (self.path / name).write_bytes(content)
            self.sync(name)

    @contextmanager
    def watched(self, before_call):
        """Call `before_call` with the name of each system call. An exception takes the place of the call."""
        is_nested = False
        fdopen = os.fdopen

        def intercept(name, call, *arguments, **options):
            nonlocal is_nested
            if is_nested:
                return call(*arguments, **options)
            is_nested = True
            try:
                before_call(name)
                return call(*arguments, **options)
            finally:
                is_nested = False

        class ShortWrites(io.FileIO):
            def write(self, data):
                return intercept("write", super().write, data[:8192])

        def open_descriptor(fd, mode="r", buffering=-1, **options):
            if mode != "wb":
                return fdopen(fd, mode, buffering, **options)
            return io.BufferedWriter(ShortWrites(fd, mode)) if buffering else ShortWrites(fd, mode)

        with pytest.MonkeyPatch.context() as patch:
            for name in CALLS:
                patch.setattr(os, name, partial(intercept, name, getattr(os, name)))
            patch.setattr(os, "fsync", partial(intercept, "fsync", self._fsync))
            patch.setattr(directory, "_renameat2", partial(intercept, "renameat2", directory._renameat2))
            patch.setattr(os, "fdopen", open_descriptor)
            yield

    def _fsync(self, fd):
        found, names = os.fstat(fd), self._names()
        if stat.S_ISDIR(found.st_mode):
            self._synced_names = names
        else:
            self._synced_content[found.st_ino] = os.pread(self._readers[found.st_ino], found.st_size, 0)

    def _names(self):
        with os.scandir(self.path) as entries:
            names = {entry.name: entry.stat().st_ino for entry in entries}
        for name, inode in names.items():
            if inode not in self._readers:
                self._readers[inode] = os.open(self.path / name, os.O_RDONLY)
        return names
