"""Lines have a priority prefix under journald, and none anywhere else."""

import os
import re
import subprocess
import sys

import pytest

from tests.support.agents import OURS, free_block
from tests.support.waiting import TIMEOUT, eventually


def started(command, stderr, *, is_journal):
    """Start a program whose JOURNAL_STREAM names either its standard error or a different stream."""
    found = os.fstat(stderr.fileno())
    stream = f"{found.st_dev}:{found.st_ino if is_journal else found.st_ino + 1}"
    environ = os.environ | {"JOURNAL_STREAM": stream}
    return subprocess.Popen(command, stderr=stderr, stdout=subprocess.DEVNULL, env=environ)


@pytest.mark.parametrize(("is_journal", "start"), [(True, "<3>gossip"), (False, "gossip")])
@pytest.mark.parametrize(
    ("module", "words"),
    [
        ("gossip.cli.main", ["agent", "--bind=a b:x"]),
        ("lb.cli", ["--nonsense"]),
    ],
)
def test_startup_failure_has_error_priority(module, words, is_journal, start, tmp_path):
    program = f"import sys; from {module} import main; sys.exit(main())"
    with (tmp_path / "log").open("w+") as log:
        with started([sys.executable, "-c", program, *words], log, is_journal=is_journal) as process:
            assert process.wait(TIMEOUT) == 2
        log.seek(0)
        assert log.read().startswith(start)


def test_each_line_of_an_agent_has_its_priority(tmp_path):
    host, path = f"{free_block()}.1", tmp_path / "log"
    command = [*OURS, "agent", f"-bind={host}", f"-rpc-addr={host}:7373", "-rejoin", "-log-level=debug"]
    with path.open("wb") as log, started(command, log, is_journal=True) as process:
        try:
            eventually(lambda: "agent running" in path.read_text(), 20, "the agent to run")
        finally:
            process.terminate()
        process.wait(TIMEOUT)
    lines = path.read_text().splitlines()
    priorities = {"debug": "7", "info": "6", "warn": "4", "error": "3"}
    found = [re.match(r"<(\d)>ts=\S+ level=(\w+) ", line) for line in lines]
    assert all(each and each[1] == priorities[each[2]] for each in found), lines
    assert {"info", "warn"} <= {each[2] for each in found if each}
