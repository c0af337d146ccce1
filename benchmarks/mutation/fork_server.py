"""A pytest process that collects the tests once, and then forks for each run.

Importing and collecting take far longer than killing most mutants. The forked process therefore only replaces
the code object of the mutated function. Its subprocesses import the mutated file.

`ForkServer` is the client. The rest of this module is a pytest plugin that runs inside the sandbox.
"""

import gc
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import pairwise
from multiprocessing.connection import Connection, Pipe
from types import CodeType, FunctionType

import pytest
from _pytest.runner import runtestprotocol
from _pytest.warnings import catch_warnings_for_item

from benchmarks.mutation.probes import create_hits, take_hits
from benchmarks.mutation.sandbox import PYTEST, ROOT, Sandbox, call_libc, mount
from tests.support.isolation import enter_private_network

MEMORY_LIMIT = 4 << 30
"""Limit on a process's data in bytes, because a mutant may allocate memory without end."""
MAKE_TEST = (*PYTEST, "-m", "not (system or soak)")
_CLONE_NEWNS, _CLONE_NEWPID = 0x20000, 0x20000000  # <linux/sched.h>
_PLUGIN = ("--basetemp=/tmp/pytest", "-p", "benchmarks.mutation.fork_server")


class Outcome(Enum):
    """How a test ended."""

    PASSED = "passed"  # or was skipped
    FAILED = "failed"
    CRASHED = "crashed or looped"
    TIMED_OUT = "timed out"


@dataclass(frozen=True)
class Result:
    """One run of one test."""

    test: str
    outcome: Outcome
    seconds: float = 0.0
    cpu_seconds: float = 0.0
    hits: int = 0  # a bit mask of the probes that ran


@dataclass(frozen=True)
class Limited:
    """A test with its time limits. The CPU limit ends an endless loop early, even on a busy machine."""

    test: str
    seconds: float = 300.0
    cpu_seconds: float = 300.0


@dataclass(frozen=True)
class Request:
    """Asks to run `tests` until one does not pass, after reloading `function` from the file `module`."""

    tests: Sequence[Limited]
    module: str = ""
    function: str = ""
    wants_hits: bool = False


class ForkServer:
    """Starts the server in `sandbox`. `tests` has the IDs of the tests that `make test` runs from `files`."""

    def __init__(self, sandbox: Sandbox, files: Iterable[str]) -> None:
        self._connection, theirs = Pipe()
        command = sandbox.python(*MAKE_TEST, *_PLUGIN, f"--connection={theirs.fileno()}", *files)
        with tempfile.TemporaryFile("w+") as log:
            with theirs:
                self._process = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[theirs.fileno()]
                )
            try:
                self.tests: list[str] = self._connection.recv()
                self.import_hits: int = self._connection.recv()  # the probes that ran during the collection
            except EOFError:
                self._process.wait()
                log.seek(0)
                sys.exit(f"cannot collect the tests in a sandbox:\n{log.read()}")

    def run(self, request: Request) -> list[Result]:
        """Return the results up to and including the first test that did not pass."""
        self._connection.send(request)
        return self._connection.recv()

    def close(self) -> None:
        """Stop the server and all processes in its sandbox."""
        self._process.kill()
        self._process.wait()
        self._connection.close()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option that names the socket to the client."""
    parser.addoption("--connection", type=int)


def pytest_load_initial_conftests() -> None:
    """Create the probes' file before a conftest.py imports an instrumented module."""
    create_hits()


def pytest_sessionstart() -> None:
    """Stop Hypothesis from shrinking a failing example, which nobody reads."""
    from hypothesis import Phase, settings

    settings.register_profile("mutants", settings.default, phases=(Phase.explicit, Phase.generate))
    settings.load_profile("mutants")


def pytest_runtestloop(session: pytest.Session) -> None:
    """Serve requests until the client stops this process. Leave errors of the collection to pytest."""
    if session.testsfailed:
        return
    client = Connection(session.config.getoption("--connection"))
    os.set_inheritable(client.fileno(), False)
    _warm_up_hypothesis()
    runner = _Runner(session)
    client.send([item.nodeid for item in session.items])
    client.send(take_hits())
    while True:
        client.send(runner.run(client.recv()))


def _warm_up_hypothesis() -> None:
    """Hypothesis scans all modules for constants on its first use, which no forked process should repeat."""
    from hypothesis import given, strategies

    given(strategies.text())(lambda _text: None)()


class _Runner:
    def __init__(self, session: pytest.Session) -> None:
        self._items = {item.nodeid: item for item in session.items}
        self._functions: dict[tuple[str, str], list[FunctionType]] = defaultdict(list)
        gc.unfreeze()
        for found in gc.get_objects():
            if type(found) is FunctionType:
                self._functions[found.__code__.co_filename, found.__code__.co_qualname].append(found)
        gc.freeze()

    def run(self, request: Request) -> list[Result]:
        reader, writer = Pipe(duplex=False)
        init = _fork_into_pid_namespace()
        if init == 0:
            try:
                _fork_and_reap()
                self._reload(request)
                self._run_tests(request, writer)
            except Exception as error:
                writer.send(error)
            finally:
                os._exit(0)
        writer.close()
        with reader:
            results = list(_receive(request.tests, reader))
        os.kill(init, signal.SIGKILL)  # the kernel ends the other processes of the namespace
        os.waitpid(init, 0)
        return results

    def _reload(self, request: Request) -> None:
        path = ROOT / request.module
        for function in self._functions[str(path), request.function]:
            old = function.__code__
            for new in _code_objects(compile(path.read_bytes(), str(path), "exec")):
                if (new.co_qualname, new.co_firstlineno) == (old.co_qualname, old.co_firstlineno):
                    # A method that has lost its call of super() must still accept its closure.
                    function.__code__ = new.replace(co_freevars=old.co_freevars)

    def _run_tests(self, request: Request, writer: Connection) -> None:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_LIMIT, MEMORY_LIMIT))
        take_hits()
        items = [self._items[limited.test] for limited in request.tests]
        for limited, (item, following) in zip(request.tests, pairwise([*items, None]), strict=True):
            signal.setitimer(signal.ITIMER_PROF, limited.cpu_seconds)
            began, cpu_began = time.monotonic(), time.process_time()
            with catch_warnings_for_item(item.config, item.ihook, "runtest", item):
                reports = runtestprotocol(item, log=False, nextitem=following)
            outcome = Outcome.FAILED if any(report.failed for report in reports) else Outcome.PASSED
            seconds, cpu_seconds = time.monotonic() - began, time.process_time() - cpu_began
            hits = take_hits() if request.wants_hits else 0
            writer.send(Result(item.nodeid, outcome, seconds, cpu_seconds, hits))


def _receive(tests: Sequence[Limited], reader: Connection) -> Iterator[Result]:
    for limited in tests:
        try:
            result = (
                reader.recv() if reader.poll(limited.seconds) else Result(limited.test, Outcome.TIMED_OUT)
            )
        except EOFError:
            result = Result(limited.test, Outcome.CRASHED)
        if isinstance(result, Exception):
            raise result  # an error in this plugin must not count as a kill
        yield result
        if result.outcome is not Outcome.PASSED:
            return


def _fork_into_pid_namespace() -> int:
    own = os.open("/proc/self/ns/pid", os.O_RDONLY)
    call_libc("unshare", _CLONE_NEWPID)
    child = os.fork()
    if child:
        call_libc("setns", own, _CLONE_NEWPID)
    os.close(own)
    return child


def _fork_and_reap() -> None:
    """Return in a child process. The caller acts as the namespace's init process until that child exits."""
    call_libc("unshare", _CLONE_NEWNS)
    mount("proc", "/proc", "proc")
    enter_private_network()
    child = os.fork()
    if child:
        while os.wait()[0] != child:
            pass
        os._exit(0)
    os.setsid()


def _code_objects(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _code_objects(constant)
