"""Spreads simulations over worker processes, which end with the command, and shows their progress."""

import os
import signal
import sys
from collections import deque
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from importlib.util import find_spec
from typing import TypeVar

import click

from gossip.errors import CommandFailedError

MAX_JOBS = 256
MAX_PENDING = 4096
"""Simulations that may be queued, or finished and waiting for an earlier one."""

Work = TypeVar("Work")
Result = TypeVar("Result")


def run_all(run: Callable[[Work], Result], work: Sequence[Work], jobs: int) -> Generator[Result, None, None]:
    """Yield the results of `work` in order, using `jobs` processes. Closing the generator kills them."""
    with closing(_results(run, work, min(jobs, len(work)))) as results:
        if not sys.stderr.isatty():
            yield from results
            return
        # Simulations differ too much in size for an estimate of the remaining time.
        with click.progressbar(results, len(work), show_eta=False, show_pos=True, file=sys.stderr) as bar:
            yield from bar


def _results(run: Callable[[Work], Result], work: Sequence[Work], jobs: int) -> Generator[Result, None, None]:
    has_processes = find_spec("multiprocessing") is not None  # the images leave that package out
    if jobs == 1 or not has_processes:
        yield from map(run, work)
        return
    from concurrent.futures import BrokenExecutor, Future, ProcessPoolExecutor
    from multiprocessing import active_children

    unrelated = set(active_children())
    pending: deque[Future[Result]] = deque()
    with ProcessPoolExecutor(jobs, initializer=_prepare_worker) as pool:
        try:
            for each in work:
                pending.append(pool.submit(run, each))
                if len(pending) == MAX_PENDING:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()
        except BrokenExecutor:
            raise CommandFailedError("a worker process was killed: if memory ran out, lower --jobs") from None
        except BaseException:
            for worker in set(active_children()) - unrelated:
                worker.kill()  # the pool would wait for its simulations, which can take minutes
            raise


def _prepare_worker() -> None:
    """Leave Ctrl-C to the command's process, and exit if that process is killed."""
    from multiprocessing import parent_process
    from threading import Thread

    def exit_with_parent() -> None:
        if parent := parent_process():
            parent.join()
            os._exit(1)

    signal.signal(signal.SIGINT, signal.SIG_IGN)
    Thread(target=exit_with_parent, daemon=True).start()
