"""Reads the output of ``gossip-lb check``, and runs an HAProxy for it to find."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import trio

from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async


def failures(lines: list[str]) -> list[str]:
    return [line.removeprefix("FAIL  ") for line in lines if line.startswith("FAIL")]


@contextmanager
def haproxy(site: HAProxySite, *configs: Path, prefix: Sequence[str] = ()) -> Iterator[None]:
    files = [word for config in configs for word in ("-f", str(config))]
    command = [*prefix, "haproxy", "-W", "-S", str(site.sockets.master), *files]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as running:
        try:
            trio.run(eventually_async, site.haproxy.processes)  # the master's socket comes after the worker's
            yield
        finally:
            running.terminate()
