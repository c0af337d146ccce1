"""Starts `gossip` and `gossip-lb` quickly, by forking a process that has already imported them.

The imports take about 0.3 s of CPU time, whereas an agent's work in a test rarely takes 0.1 s. From argument
parsing onwards, a forked program behaves like a normally started one. Tests of startup or of a process's
resources must start the program normally.
"""

from __future__ import annotations

import atexit
import ctypes
import os
import runpy
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from multiprocessing import active_children, connection, get_context
from pathlib import Path
from signal import Signals
from socket import sethostname
from tempfile import TemporaryDirectory
from threading import Lock

from tests.support.isolation import CLONE_NEWNET, skip_reverse_lookups

PROGRAMS = ("gossip", "lb", "http.server")
CLONE_NEWUTS = 0x04000000  # <linux/sched.h>
_processes = get_context("forkserver")
_processes.set_forkserver_preload(["tests.support.preload"])
_exit_codes = Lock()
"""Only one thread may read exit codes, which `multiprocessing` also does whenever it starts a process."""


def is_ours(command: Sequence[str]) -> bool:
    """Return whether a command runs this checkout's `gossip` or `gossip-lb`, or Python's web server."""
    return tuple(command[:2]) == (sys.executable, "-m") and command[2] in PROGRAMS


class Forked:
    """A forked program, with the same methods as `subprocess.Popen`."""

    def __init__(
        self,
        command: Sequence[str],
        output: Path,
        errors: Path | None = None,
        *,
        env: Mapping[str, str] | None = None,
        prepare: Callable[[], object] = int,
    ) -> None:
        """Start `command` with its output appended to files. The new process calls `prepare` first."""
        assert is_ours(command), command
        self.args = command
        files = (output, errors or output)
        for file in files:
            file.open("ab").close()  # exists immediately, as if a shell had started the program
        given = (command[2:], dict(env or os.environ), files, prepare)
        self._process = _processes.Process(target=_become, args=given, daemon=True)
        with _exit_codes:
            self._process.start()
        self.pid = self._process.pid or 0

    def __enter__(self) -> Forked:
        return self

    def __exit__(self, *_error: object) -> None:
        self.wait()

    def poll(self) -> int | None:
        with _exit_codes:
            return self._process.exitcode

    returncode = property(poll)

    def wait(self, timeout: float | None = None) -> int:
        if self.poll() is None:
            connection.wait([self._process.sentinel], timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return code

    def send_signal(self, number: Signals) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self._process.terminate()

    def kill(self) -> None:
        self._process.kill()


Process = subprocess.Popen[bytes] | Forked


def start(command: Sequence[str], output: Path, namespace: str = "") -> Process:
    """Start a command with all of its output in a file. The command is forked if `is_ours` allows that.

    `namespace` is the name of a network namespace created by `ip netns`.
    """
    with output.open("wb") as sink:
        if is_ours(command):
            return Forked(command, output, prepare=partial(enter, namespace))
        command = [*_entering(namespace), *command]
        return subprocess.Popen(command, stdout=sink, stderr=sink, stdin=subprocess.DEVNULL)


def run(command: Sequence[str], seconds: float, namespace: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command to completion. The command is forked if `is_ours` allows that."""
    if not is_ours(command):
        command = [*_entering(namespace), *command]
        return subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)
    return ask(command, seconds, prepare=partial(enter, namespace))


def ask(
    command: Sequence[str],
    seconds: float,
    *,
    env: Mapping[str, str] | None = None,
    prepare: Callable[[], object] = int,
) -> subprocess.CompletedProcess[str]:
    """Fork a command and wait until it exits. See `Forked`."""
    with TemporaryDirectory() as folder:
        output, errors = Path(folder, "output"), Path(folder, "errors")
        process = Forked(command, output, errors, env=env, prepare=prepare)
        try:
            code = process.wait(seconds)
        finally:
            process.kill()
        return subprocess.CompletedProcess(command, code, output.read_text(), errors.read_text())


def _entering(namespace: str) -> tuple[str, ...]:
    return ("ip", "netns", "exec", namespace) if namespace else ()


def enter(namespace: str, hostname: str = "", folder: Path | None = None) -> None:
    """Move this process into a network namespace, like `ip netns exec`, and set its hostname."""
    if namespace:
        with Path("/run/netns", namespace).open() as place:
            assert ctypes.CDLL(None).setns(place.fileno(), CLONE_NEWNET) == 0, namespace
    if hostname:
        assert ctypes.CDLL(None).unshare(CLONE_NEWUTS) == 0, hostname
        sethostname(hostname)
    if folder:
        os.chdir(folder)


@atexit.register
def _end_all() -> None:
    """Stop the processes that a failed test left running. Python would otherwise wait for them at exit."""
    for process in active_children():
        process.kill()


def _become(
    words: Sequence[str],
    variables: Mapping[str, str],
    outputs: tuple[Path, Path],
    prepare: Callable[[], object],
) -> None:
    """Run the program of the command line `words` in this process."""
    for number, path in enumerate(outputs, start=1):
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        os.dup2(file, number)
        os.close(file)
    os.environ.clear()
    os.environ.update(variables)
    skip_reverse_lookups()
    prepare()
    sys.argv = list(words)
    runpy.run_module(words[0], run_name="__main__", alter_sys=True)
