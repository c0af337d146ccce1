"""Starts the program `haproxy`, or lets it check a file, as an operator would without gossip-lb."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from lb.haproxy.api.blocking_socket import send_command
from tests.support.waiting import TIMEOUT


def command_line(*configs: Path, master_socket: Path | str = "", options: Sequence[str] = ()) -> list[str]:
    """Return the command of a master with that socket, or else of a single process in the foreground."""
    mode = ("-W", "-S", str(master_socket)) if master_socket else ("-db",)
    return ["haproxy", *mode, *options, *_file_options(configs)]


@contextmanager
def running(command: Sequence[str], **popen_options: object) -> Iterator[subprocess.Popen[bytes]]:
    """Run HAProxy until the block ends. The caller waits for whatever shows that HAProxy is ready."""
    with subprocess.Popen(command, **popen_options) as process:
        try:
            yield process
        finally:
            process.kill()  # a starting master would miss SIGTERM, and a worker exits with its master


def has_started(admin_socket: Path) -> bool:
    """Return whether all listeners are open. HAProxy binds them in turn, so one open port proves nothing."""
    with suppress(OSError):
        return bool(send_command(admin_socket, "show info", TIMEOUT))
    return False


def check(*configs: Path, options: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
    """Return the result of ``haproxy -c``."""
    command = ["haproxy", "-c", *options, *_file_options(configs)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def version() -> str:
    """Return the branch of the HAProxy on the path, such as "2.6"."""
    number = subprocess.check_output(["haproxy", "-v"], text=True).split()[2]
    return ".".join(number.split(".")[:2])


def _file_options(configs: Sequence[Path]) -> list[str]:
    return [word for config in configs for word in ("-f", str(config))]
