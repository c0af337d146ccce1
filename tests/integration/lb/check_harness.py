"""Reads the output of ``gossip-lb check``, and runs an HAProxy for it to find."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import trio

from tests.support import haproxy_program
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async


def failures(lines: list[str]) -> list[str]:
    return [line.removeprefix("FAIL  ") for line in lines if line.startswith("FAIL")]


@contextmanager
def haproxy(site: HAProxySite, *configs: Path, prefix: Sequence[str] = ()) -> Iterator[None]:
    command = [*prefix, *haproxy_program.command_line(*configs, master_socket=site.sockets.master)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as running:
        try:
            trio.run(eventually_async, site.haproxy.processes)  # the master's socket comes after the worker's
            yield
        finally:
            running.terminate()
