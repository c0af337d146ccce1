"""The check of ``maxconn`` against the file descriptor limit."""

import subprocess
import sys

import pytest

from lb.haproxy.process.descriptor_limit import check_descriptor_limit

LIMITED = """
import os, resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
if os.geteuid() == 0:
    os.setuid(65534)
print(flush=True)
sys.stdin.read()
"""


def config(*lines: str) -> bytes:
    return "\n".join(("global", *lines, "defaults", "maxconn 9999999999")).encode()


@pytest.fixture
def process():
    """Provide a process that has a limit of 1,024 descriptors and cannot raise it."""
    command = [sys.executable, "-c", LIMITED]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
        running.stdout.readline()
        yield running.pid
        running.stdin.close()


def test_maxconn_above_the_descriptor_limit_is_explained(process: int) -> None:
    problem = check_descriptor_limit(config("maxconn 20000"), process)
    assert problem.startswith("maxconn 20000 needs 40000 file descriptors, and its limit is 1024 (raise it")


@pytest.mark.parametrize(
    "lines",
    [
        *(("maxconn 500",), (), ("maxconn",), ("maxconn x",), ("maxconn " + "9" * 5000,)),
        ("maxconn 20000", "no strict-limits"),
    ],
)
def test_other_maxconn_settings_are_left_to_haproxy(process: int, lines: tuple[str, ...]) -> None:
    assert check_descriptor_limit(config(*lines), process) == ""


def test_check_passes_if_the_process_has_exited() -> None:
    assert check_descriptor_limit(config("maxconn 20000"), 2**22 + 1) == ""
