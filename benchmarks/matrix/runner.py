"""Runs cells, many at a time. Each site is a process of `benchmarks.matrix.trial` in its own namespaces."""

import asyncio
import os
import resource
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from msgspec import json

from benchmarks.comparison.namespace import DIE_WITH_PARENT, ISOLATE
from benchmarks.comparison.results import Origin
from benchmarks.matrix.cells import VERSIONS, Cell
from benchmarks.matrix.results import Contender, Outcome, Result, Run
from benchmarks.matrix.schedule import plan
from benchmarks.matrix.site import SiteConfig
from benchmarks.matrix.verdict import Verdict, judge
from tests.support.paths import ROOT
from tests.support.releases import LAST_RELEASE, extract

SETTLE_TIME = 2.0
"""Seconds between the last site being up and the first request."""
RUN_TIMEOUT = 300.0
MAX_STARTING = 2
"""The number of cells that start their sites at once. More would take CPU time from the running cells."""
MAX_FILES = 20_000
"""HAProxy sizes its tables by the limit on open files. A limit up to 16,384 would narrow the default wait."""
MAX_OUTCOME_BYTES = 2**20


class SiteError(Exception):
    """A site did not start, or did not report its outcome."""


class Runner:
    """Measures cells, and stores their results and logs in `folder`."""

    def __init__(
        self, fork_servers: dict[Contender, str], settings: list[str], folder: Path, jobs: int
    ) -> None:
        self._fork_servers, self._settings, self._folder = fork_servers, settings, folder
        self._origin = str(Origin.here())
        self._running = asyncio.Semaphore(jobs)
        self._starting = asyncio.Semaphore(MAX_STARTING)

    async def measure(self, cell: Cell, runs: int | None) -> Result:
        """Run `cell` this many times. With None, run it once, and repeat it while it is doubtful."""
        Result.path(self._folder, cell).unlink(missing_ok=True)
        shutil.rmtree(self._folder / cell.name, ignore_errors=True)
        result = Result(cell, self._origin, self._settings, [])
        result.runs += await asyncio.gather(*(self._run(cell, number) for number in range(runs or 1)))
        while runs is None and judge(result) is Verdict.DOUBTFUL:
            result.runs.append(await self._run(cell, len(result.runs)))
        result.save(self._folder)
        return result

    async def _run(self, cell: Cell, number: int) -> Run:
        contenders = list(self._fork_servers)
        # The order of the starts sets the phase of each site's timers, and must not favour a site.
        Random(f"order {cell.name} {number}").shuffle(contenders)
        sites = {contender: _SiteProcess(self._config(cell, number, contender)) for contender in contenders}
        async with self._running:
            try:
                async with self._starting:
                    for site in sites.values():
                        await site.spawn()
                    for site in sites.values():
                        await site.read_line()
                began = time.monotonic() + SETTLE_TIME
                time_of_day = datetime.fromtimestamp(time.time() + SETTLE_TIME, UTC)
                idle_before = _idle_seconds()
                for site in sites.values():
                    site.begin_at(began)
                lines = {contender: await site.read_line() for contender, site in sites.items()}
                idle_cores = (_idle_seconds() - idle_before) / (time.monotonic() - began + SETTLE_TIME)
            finally:
                for site in sites.values():
                    await site.stop()
        schedule = plan(cell, number)
        return Run(
            began=time_of_day.isoformat(timespec="milliseconds"),
            fault_start=round(schedule.fault_start, 2),
            fault_end=round(schedule.fault_end, 2),
            idle_cores=round(idle_cores, 2),
            outcomes={contender: json.decode(line, type=Outcome) for contender, line in lines.items()},
        )

    def _config(self, cell: Cell, number: int, contender: Contender) -> SiteConfig:
        settings = [] if contender is Contender.PLAIN else self._settings
        folder = self._folder / cell.name / f"{number}-{contender}"
        return SiteConfig(cell, number, contender, settings, self._fork_servers[contender], str(folder))


class _SiteProcess:
    """The runner's side of the protocol of `benchmarks.matrix.trial`."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self._log = Path(config.folder, "trial.log")
        self._log.parent.mkdir(parents=True)
        self._process: asyncio.subprocess.Process | None = None

    async def spawn(self) -> None:
        command = [*DIE_WITH_PARENT, "unshare", *ISOLATE, sys.executable, "-m", "benchmarks.matrix.trial"]
        with self._log.open("wb") as log:
            self._process = await asyncio.create_subprocess_exec(
                *command,
                json.encode(self._config),
                cwd=ROOT,
                env={"PATH": search_path(self._config.cell.haproxy), "GOSSIP_SETTINGS_DIR": ""},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                limit=MAX_OUTCOME_BYTES,
            )

    async def read_line(self) -> bytes:
        try:
            return await asyncio.wait_for(self._process.stdout.readuntil(), RUN_TIMEOUT)
        except (TimeoutError, asyncio.IncompleteReadError):
            raise SiteError(f"a site has failed: read the logs in {self._config.folder}") from None

    def begin_at(self, moment: float) -> None:
        self._process.stdin.write(f"{moment}\n".encode())

    async def stop(self) -> None:
        if self._process is None:
            return
        self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), SETTLE_TIME)
        except TimeoutError:
            with suppress(ProcessLookupError):  # the site may exit just as the timeout expires
                self._process.kill()
            await self._process.wait()


def search_path(version: str) -> str:
    """Return the PATH that leads to HAProxy `version`. The oldest version is the distribution's HAProxy."""
    folders = [ROOT / ".haproxy" / version, os.environ["PATH"], "/usr/sbin", *ROOT.glob(".peers/usr/*bin")]
    return os.pathsep.join(map(str, folders))


def has_haproxy(version: str) -> bool:
    """Return whether `search_path` leads to HAProxy `version`."""
    if version == VERSIONS[0]:
        return shutil.which("haproxy", path=search_path(version)) is not None
    return (ROOT / ".haproxy" / version / "haproxy").exists()


@contextmanager
def fork_servers(contenders: Sequence[Contender]) -> Iterator[dict[Contender, str]]:
    """Run the fork servers that `contenders` need, and yield the path of each contender's socket.

    The release always comes with its twin.
    """
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(MAX_FILES, hard_limit),) * 2)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        sockets = dict.fromkeys(contenders, stack.enter_context(_fork_server(ROOT, folder / "ours.sock")))
        if Contender.RELEASE in contenders:
            extract(LAST_RELEASE, folder, "gossip", "lb")
            sockets[Contender.RELEASE] = stack.enter_context(_fork_server(folder, folder / "release.sock"))
            sockets[Contender.TWIN] = sockets[Contender.RELEASE]
        yield sockets


@contextmanager
def _fork_server(source: Path, path: Path) -> Iterator[str]:
    """Run a fork server for the packages in `source`, which listens at `path`."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(str(path))
        listener.listen()
        # -P keeps the current directory's packages off the path
        command = [sys.executable, "-P", "-m", "benchmarks.matrix.fork_server", str(listener.fileno())]
        server = subprocess.Popen(
            [*DIE_WITH_PARENT, *command],
            env={"PATH": os.environ["PATH"], "PYTHONPATH": f"{source}{os.pathsep}{ROOT}"},
            stdin=subprocess.DEVNULL,
            pass_fds=[listener.fileno()],
        )
    with server:
        try:
            yield str(path)
        finally:
            server.kill()


def _idle_seconds() -> float:
    """Return the idle time of all cores since the machine started."""
    return float(Path("/proc/uptime").read_text().split()[1])
