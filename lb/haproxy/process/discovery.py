"""Identifies a running HAProxy master: its process, its configuration files, and who started it.

Process ids are reused, so a process is identified by its pid together with its start time. When gossip-lb
starts HAProxy, it records both in a file that survives a restart of gossip-lb. The next run of gossip-lb may
restart and stop the recorded process, but no other HAProxy.
"""

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gossip.system.kernel_files import start_ticks
from lb.state_files.directory import Directory, SwapError
from lb.state_files.state_file import StateFile

RECORD_NAME = ".lb.haproxy"
EXEC_TIMEOUT = 3.0
MAX_COMMAND_BYTES = 2 * 1024 * 1024  # the default limit of Linux
VALIDATION_FLAGS = ("-W", "-Ws", "-dr", "-dW")
"""The command-line flags that affect whether a configuration is valid.

``-W`` and ``-Ws`` select master-worker mode, which a ``program`` section requires. ``-dr`` tolerates host
names that do not resolve. ``-dW`` turns warnings into errors.
"""
VALIDATION_OPTIONS = ("-C", "-L", "-m", "-n", "-N")
"""The options that take a value and affect whether a configuration is valid.

They set the directory for relative paths, the local peer name, and the memory and connection limits.
"""


class RunningMaster(Struct, frozen=True):
    """A running HAProxy master. `files` are the absolute paths of the configuration files that it loads.

    `options` are its command-line options that affect validation. ``haproxy -c`` needs the same options to
    reach the same result. `paths` are the files and directories as its command line names them.
    """

    pid: int
    start_time: int
    files: tuple[Path, ...]
    options: tuple[str, ...] = ()
    paths: tuple[Path, ...] = ()


def identify(pid: int, planned_file: Path | None = None) -> RunningMaster | None:
    """Inspect the HAProxy process `pid`. Return None if it does not exist or cannot be inspected.

    `planned_file` is a file that may not exist yet. It is included in `files` if HAProxy loads its directory.
    This function can block for `EXEC_TIMEOUT` seconds, so async code must call it in a thread.
    """
    try:
        command = _read_command_line(pid)
        start_time = start_ticks(pid)
        directory = Path(f"/proc/{pid}/cwd").readlink()
    except OSError:
        return None
    if start_time is None:
        return None
    paths, options = parse_command_line(command)
    files = tuple(file.resolve() for path in paths for file in _files_in(directory / path, planned_file))
    return RunningMaster(pid, start_time, files, options, tuple(directory / path for path in paths))


def _read_command_line(pid: int) -> list[str]:
    """Wait for the arguments of `pid`. A master has none while it re-executes, at each start and reload."""
    deadline = time.monotonic() + EXEC_TIMEOUT
    with Path(f"/proc/{pid}/cmdline").open("rb", buffering=0) as file:
        # One read gets all arguments. A further read could append the end of the next command line.
        while not (arguments := file.read(MAX_COMMAND_BYTES)):
            if start_ticks(pid) is None or time.monotonic() > deadline:
                break
            time.sleep(0.001)
    return os.fsdecode(arguments).split("\0")


def parse_command_line(command: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the configuration paths and the validation options in an HAProxy command line.

    The paths are the values of ``-f`` and all arguments after ``--``.
    """
    files: list[str] = []
    options: list[str] = []
    arguments = iter(command[1:])
    for argument in arguments:
        if argument == "--":
            files += filter(None, arguments)
        elif argument == "-f":
            files.append(next(arguments, ""))
        elif argument in VALIDATION_FLAGS:
            options.append(argument)
        elif argument in VALIDATION_OPTIONS:
            options += [argument, next(arguments, "")]
    return tuple(files), tuple(options)


def _files_in(path: Path, planned_file: Path | None) -> list[Path]:
    """Return the files that ``-f PATH`` loads. For a directory, these are its non-hidden ``*.cfg`` files."""
    if not path.is_dir():
        return [path]
    files = {file for file in path.glob("*.cfg") if file.is_file()}
    if planned_file is not None and planned_file.suffix == ".cfg" and planned_file.parent == path.resolve():
        files.add(path / planned_file.name)
    # HAProxy sorts by the bytes of the name, regardless of the locale.
    return sorted((file for file in files if not file.name.startswith(".")), key=os.fsencode)


class ProcessRecord:
    """The file that records which HAProxy process gossip-lb has started."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = StateFile(Directory(path.parent), path.name, _RecordedProcess)

    def write(self, pid: int) -> None:
        """Record that gossip-lb started process `pid`.

        Raises:
            SwapError: the file cannot be written.
            OSError: the process has exited.
        """
        start_time = start_ticks(pid)
        if start_time is None:
            raise ProcessLookupError(f"process {pid} is gone")
        self._file.save(_RecordedProcess(pid, start_time, _boot_id()))

    def find(self) -> RunningMaster | None:
        """Return the recorded HAProxy if it is still running. This method blocks as `identify` does."""
        try:
            recorded = self._file.load()
        except SwapError:
            return None  # a running HAProxy is then still adopted through its socket, but never stopped
        if recorded is None or recorded.boot_id != _boot_id():
            return None
        return identify(recorded.pid) if start_ticks(recorded.pid) == recorded.start_time else None

    def forget(self) -> None:
        """Delete the record. Errors are ignored, because a stale record never matches a running process."""
        with suppress(OSError):
            self._file.remove()


class _RecordedProcess(Struct, frozen=True):
    pid: int
    start_time: int
    boot_id: str


def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
