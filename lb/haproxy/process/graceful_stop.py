"""Stops a HAProxy as soon as its last request is answered.

By itself, a worker that is told to stop also waits until its clients have closed their idle connections, for
seconds in which its port is closed. Only the standard library is imported: the stop of a container runs this
module by itself.
"""

import os
import re
import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from lb.haproxy.api.blocking_socket import send_command

POLL_INTERVAL = 0.01
ANSWER_TIMEOUT = 0.5
SILENCE = 1.0
"""Seconds that the master may be away: it is, for a moment, after a start or a reload."""
QUIET_LOOKS = 2
"""How often there must be no request to be seen: the last connection may have been accepted just now."""
TUNNEL_PATIENCE = 1.0
"""Seconds for connections without requests of HTTP, such as WebSockets: most never end by themselves."""
_WORKER = re.compile(r"^(\d+)\s+worker\s", re.MULTILINE)
_REQUEST = re.compile(r"^0x[0-9a-f]+: proto=(?!.* fe=GLOBAL ).*$", re.MULTILINE)
"""A stream in ``show sess``; those of ``GLOBAL`` are commands like ours, and idle connections have none."""
_STOPPING = re.compile(r"^Stopping: 1", re.MULTILINE)
_TUNNEL = re.compile(r" rq\[[^]]*,an=00h,.* rp\[[^]]*,an=00h,")
"""HAProxy analyses neither direction."""
_ask = partial(send_command, timeout=ANSWER_TIMEOUT)


def wait_for_worker(master: Path) -> None:
    """Wait until no reload has just begun: HAProxy would miss the signal that tells it to stop. Blocks."""
    deadline = time.monotonic() + SILENCE
    while time.monotonic() < deadline:
        with suppress(OSError):
            if _WORKER.search(_ask(master, "show proc")):
                return
        time.sleep(POLL_INTERVAL)


def end_when_answered(master: Path, pid: int, patience: float) -> None:
    """End the HAProxy `pid`, which is told to stop, when no request is left; after `patience`, give up.

    `master` is its command socket. Blocks. If it does not answer, HAProxy ends when it thinks fit.
    """
    began = answered = time.monotonic()
    quiet = 0
    while quiet < QUIET_LOOKS:
        now = time.monotonic()
        if now > min(began + patience, answered + SILENCE):
            return
        with suppress(OSError):
            quiet = 0 if _is_busy(master, with_tunnels=now < began + TUNNEL_PATIENCE) else quiet + 1
            answered = now
        time.sleep(POLL_INTERVAL)
    with suppress(OSError):
        os.kill(pid, signal.SIGTERM)


def _is_busy(master: Path, *, with_tunnels: bool) -> bool:
    """Return whether a worker, current or old, has a request, or still accepts them."""
    workers = _WORKER.findall(_ask(master, "show proc"))
    if not all(_STOPPING.search(_ask(master, f"@!{worker} show info")) for worker in workers):
        return True
    tables = [_ask(master, f"@!{worker} show sess") for worker in workers]
    streams = (line for table in tables for line in _REQUEST.findall(table))
    return any(with_tunnels or not _TUNNEL.search(stream) for stream in streams)


def main(master: str, pid: str, patience: str, *command: str) -> None:
    """Run `command`, which tells HAProxy to stop, and end HAProxy when its last request is answered.

    `pid` is -1 if there is no HAProxy. Nobody else may tell it: a second SIGUSR1 within milliseconds kills a
    worker of HAProxy 2.6 together with its requests.
    """
    process = int(pid)
    if process > 0:
        wait_for_worker(Path(master))
    os.spawnvp(os.P_NOWAIT, command[0], command)  # noqa: S606 - the image's own
    if process > 0:
        end_when_answered(Path(master), process, float(patience))
