"""The HAProxy that is already running: its process, its files, and whether we started it.

A process is identified by its id together with its start time, because ids are reused. The record of the
HAProxy that was started outlasts the process that started it: the next life may restart and stop the recorded
process, and no other.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from gossip.atomic_file import replace_file
from lb.state_files import DamagedError, load

RECORD_NAME = ".lb.haproxy"
MAX_RECORD_BYTES = 1024
JUDGING = ("-W", "-Ws", "-dr", "-dW")
"""Master-worker mode, which a ``program`` needs; names may fail to resolve; warnings are errors."""
JUDGING_WITH_VALUE = ("-C", "-L", "-m", "-n", "-N")
"""The directory for relative paths, the name among peers, and limits."""
_START_TIME = 19
"""Index after the program's name: field 22 of proc(5)'s stat, in clock ticks since the boot."""


class Incumbent(Struct, frozen=True):
    """A HAProxy master; `files` are its ``-f`` arguments as absolute paths.

    `options` are those with which it judges a file: one is valid only with the same.
    """

    pid: int
    start_time: int
    files: tuple[Path, ...]
    options: tuple[str, ...] = ()


def identify(pid: int, coming: Path | None = None) -> Incumbent | None:
    """Return the HAProxy with process id `pid`, None if there is none, or it cannot be inspected.

    Its files include `coming`, which does not exist yet, if it reads the directory of that file.
    """
    try:
        start_time = _start_time(pid)
        words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        directory = Path(f"/proc/{pid}/cwd").readlink()
    except OSError:
        return None
    if start_time is None:
        return None
    command = [os.fsdecode(word) for word in words]
    paths, options = read_command(command)
    files = tuple(file.resolve() for path in paths for file in _files_in(directory / path, coming))
    return Incumbent(pid, start_time, files, options)


def read_command(command: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the files that HAProxy reads with this command line, and the options with which it judges them.

    The files are each ``-f``, and all words after ``--``.
    """
    files: list[str] = []
    options: list[str] = []
    words = iter(command[1:])
    for word in words:
        if word == "--":
            files += filter(None, words)
        elif word == "-f":
            files.append(next(words, ""))
        elif word in JUDGING:
            options.append(word)
        elif word in JUDGING_WITH_VALUE:
            options += [word, next(words, "")]
    return tuple(files), tuple(options)


def _files_in(path: Path, coming: Path | None) -> list[Path]:
    """Return what HAProxy reads for ``-f PATH``: of a directory, the files ``*.cfg`` that are not hidden."""
    if not path.is_dir():
        return [path]
    files = {file for file in path.glob("*.cfg") if file.is_file()}
    if coming is not None and coming.suffix == ".cfg" and coming.parent == path.resolve():
        files.add(path / coming.name)
    # by the bytes of the name, whatever the locale
    return sorted((file for file in files if not file.name.startswith(".")), key=os.fsencode)


class Record:
    """The file that records the HAProxy that was started."""

    __slots__ = ("path",)

    def __init__(self, path: Path) -> None:
        self.path = path

    def write(self, pid: int) -> None:
        """Record process `pid` as started by us.

        Raises:
            OSError: the file cannot be written, or the process is gone.
        """
        start_time = _start_time(pid)
        if start_time is None:
            raise ProcessLookupError(f"process {pid} is gone")
        line = msgspec.json.encode(_Line(pid, start_time, _boot_id()))
        replace_file(self.path, line, prefix=".lb.haproxy.")

    def find(self) -> Incumbent | None:
        """Return the recorded HAProxy if it is still running."""
        try:
            line = load(self.path, _Line, MAX_RECORD_BYTES)
        except DamagedError:
            return None  # the HAProxy behind the socket is used, but never stopped
        found = None if line is None else identify(line.pid)
        if line is None or found is None or found.start_time != line.start_time or line.boot_id != _boot_id():
            return None
        return found

    def forget(self) -> None:
        """Remove the record; an error does no harm, because a process that is gone is never found again."""
        with suppress(OSError):
            self.path.unlink(missing_ok=True)


class _Line(Struct, frozen=True):
    pid: int
    start_time: int
    boot_id: str


def _start_time(pid: int) -> int | None:
    """Return when `pid` started, None if it has exited and waits to be reaped."""
    fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    return None if fields[0] in "ZX" else int(fields[_START_TIME])


def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
