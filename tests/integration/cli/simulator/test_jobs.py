"""``sim converge --jobs`` limits the processes, and with them the memory."""

import os

import pytest

from gossip.cli.main import run
from gossip.cli.program import DONE


def test_one_job_starts_no_worker_process_even_with_many_cores(monkeypatch):
    def start_pool(jobs, **_options):
        pytest.fail(f"{jobs} worker processes were started")

    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: set(range(8)), raising=False)
    monkeypatch.setattr("concurrent.futures.ProcessPoolExecutor", start_pool)
    assert run(["sim", "converge", "--sizes=2", "--runs=2", "--jobs=1"]) == DONE
