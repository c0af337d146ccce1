"""A fork server: an interpreter that preloads the tests' dependencies and forks once per test run.

Starting an interpreter and importing pytest, Hypothesis and Trio takes longer than killing most mutants. The
project's own modules are not preloaded, because they change between runs.

`ForkServer` is the client, used in the benchmark's process. `serve` runs in the server's interpreter, and
needs only the standard library.
"""

import contextlib
import importlib
import json
import os
import resource
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

MEMORY_LIMIT = 3 << 30
"""Limit on a run's address space in bytes, because a mutant may allocate memory without end."""

PRELOADED = (
    "pytest",
    "_pytest.assertion.rewrite",
    "_pytest.python",
    "hypothesis",
    "hypothesis.stateful",
    "hypothesis.internal.conjecture.engine",
    "pytest_trio",
    "pytest_timeout",
    "trio.testing",
    "msgpack",
    "msgspec",
    "msgspec.toml",
    "click",
    "cryptography.hazmat.primitives.ciphers.aead",
)
"""Third-party modules that the tests import. A missing module is skipped, which only costs time."""


@dataclass(frozen=True)
class RunResult:
    """The exit code and output of a run that has finished or was killed at its time limit."""

    code: int | None  # None if the run was killed at its time limit
    output: str


class ForkServer:
    """Starts the server in `folder`, and runs code in processes that the server forks."""

    def __init__(self, python: str, folder: Path) -> None:
        # Disable the bytecode cache: it compares only the source's length and its modification time in
        # seconds, which is too coarse for mutants. PYTHONPATH makes the copy take precedence over an
        # installed version of the project.
        environment = {
            **os.environ,
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONHASHSEED": "0",
            "PYTHONPATH": str(folder),
        }
        self._server = subprocess.Popen(
            (python, "-c", Path(__file__).read_text(), "serve"),
            cwd=folder,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def run(self, code: str, arguments: tuple[str, ...], limit: float) -> RunResult:
        """Run `code` with `arguments` in `sys.argv` for at most `limit` seconds."""
        assert self._server.stdin is not None
        assert self._server.stdout is not None
        self._server.stdin.write(json.dumps((code, arguments, limit)) + "\n")
        self._server.stdin.flush()
        answer = self._server.stdout.readline()
        if not answer:
            raise RuntimeError(f"cannot run {arguments}: the fork server has exited; see its output above")
        return RunResult(*json.loads(answer))

    def close(self) -> None:
        """Stop the server and wait for it to exit."""
        self._server.communicate()


def serve() -> None:
    """Handle requests from standard input until it is closed."""
    for name in PRELOADED:
        with contextlib.suppress(ImportError):
            importlib.import_module(name)
    output = Path("fork_server.out").absolute()
    for line in sys.stdin:
        code, arguments, limit = json.loads(line)
        child = os.fork()
        if not child:
            _run_child(code, arguments, output)
        status = _wait(child, limit)
        print(json.dumps((status, output.read_text(errors="replace"))), flush=True)
        output.unlink()


def _run_child(code: str, arguments: list[str], output: Path) -> None:
    """Run `code` in the forked child, and exit. This function never returns."""
    os.setsid()
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT, MEMORY_LIMIT))
    file = os.open(output, os.O_CREAT | os.O_TRUNC | os.O_WRONLY | os.O_APPEND)
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.dup2(file, 1)
    os.dup2(file, 2)
    sys.argv = ["-c", *arguments]
    status = 70
    try:
        exec(code, {"__name__": "__main__"})
        status = 0
    except SystemExit as error:
        status = int(error.code or 0)
    except BaseException:
        import traceback

        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(status)


def _wait(child: int, limit: float) -> int | None:
    """Return the child's exit code, or None if it timed out. Kill all processes that it started."""
    end = time.monotonic() + limit
    status = None
    while time.monotonic() < end:
        ended, raw = os.waitpid(child, os.WNOHANG)
        if ended:
            status = os.waitstatus_to_exitcode(raw)
            break
        time.sleep(0.01)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child, signal.SIGKILL)
    if status is None:
        os.waitpid(child, 0)
    return status


if __name__ == "__main__" and sys.argv[1:] == ["serve"]:
    serve()
