"""Stops HAProxy as soon as its last request has finished.

After a soft stop (SIGUSR1), a worker also waits for clients to close their idle keep-alive connections. That
can take seconds, during which the listening port is already closed. This module polls the workers and sends
SIGTERM once no request is in flight.

Only the standard library is imported, because the container's stop script runs this module on its own.
"""

import os
import re
import signal
import time
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path

from lb.haproxy.api.blocking_socket import send_command

POLL_INTERVAL = 0.01
RESPONSE_TIMEOUT = 0.5
MASTER_TIMEOUT = 1.0
"""Seconds that the master may be unreachable. It is briefly unreachable after a start or a reload."""
IDLE_POLLS = 2
"""The number of consecutive polls that must find no request.

One poll is not enough, because a connection that was just accepted may not have sent its request yet.
"""
TUNNEL_TIMEOUT = 1.0
"""Seconds to wait for tunnels such as WebSockets. Most tunnels never end by themselves."""
_WORKER = re.compile(r"^(\d+)\s+worker\s", re.MULTILINE)
_REQUEST = re.compile(r"^0x[0-9a-f]+: proto=(?!.* fe=GLOBAL ).*$", re.MULTILINE)
"""Matches a client stream in ``show sess``. Idle connections have no stream.

Streams of the ``GLOBAL`` frontend are CLI sessions, including this module's own.
"""
_STOPPING = re.compile(r"^Stopping: 1", re.MULTILINE)
_TUNNEL = re.compile(r" rq\[[^]]*,an=00h,.* rp\[[^]]*,an=00h,")
"""Matches a stream that has no analysers in either direction, which means that it is a tunnel."""
_send = partial(send_command, timeout=RESPONSE_TIMEOUT)


def wait_for_worker(master: Path) -> None:
    """Block until the master lists a worker, because HAProxy misses a stop signal early in a reload."""
    deadline = time.monotonic() + MASTER_TIMEOUT
    while time.monotonic() < deadline:
        with suppress(OSError):
            if _WORKER.search(_send(master, "show proc")):
                return
        time.sleep(POLL_INTERVAL)


def terminate_when_idle(master: Path, pid: int, timeout: float) -> None:
    """Block until the soft-stopping HAProxy `pid` has no requests left, then send it SIGTERM.

    `master` is the path of the master socket. If `timeout` seconds pass or the master stops responding,
    return without sending the signal. HAProxy then finishes its soft stop by itself.
    """
    started = time.monotonic()
    failing_since = inf  # not the time of the last response, because this process may have been stalled
    idle_polls = 0
    while (now := time.monotonic()) <= started + timeout:
        try:
            is_busy = _is_busy(master, with_tunnels=now < started + TUNNEL_TIMEOUT)
        except OSError:
            failing_since = min(failing_since, now)
            if now > failing_since + MASTER_TIMEOUT:
                return
        else:
            failing_since, idle_polls = inf, 0 if is_busy else idle_polls + 1
        if idle_polls == IDLE_POLLS:
            with suppress(OSError):
                os.kill(pid, signal.SIGTERM)
            return
        time.sleep(POLL_INTERVAL)


def _is_busy(master: Path, *, with_tunnels: bool) -> bool:
    """Return whether any worker, current or old, has a request in flight or still accepts connections."""
    workers = _WORKER.findall(_send(master, "show proc"))
    if not all(_STOPPING.search(_send(master, f"@!{worker} show info")) for worker in workers):
        return True
    tables = [_send(master, f"@!{worker} show sess") for worker in workers]
    streams = (line for table in tables for line in _REQUEST.findall(table))
    return any(with_tunnels or not _TUNNEL.search(stream) for stream in streams)


def main(master: str, pid: str, timeout: str, *command: str) -> None:
    """Run `command`, which soft-stops HAProxy, and terminate HAProxy once its last request has finished.

    `pid` is -1 if HAProxy is not running. Only `command` may send the stop signal: in HAProxy 2.6, a second
    SIGUSR1 within milliseconds kills the worker and its requests.
    """
    process = int(pid)
    if process > 0:
        wait_for_worker(Path(master))
    os.spawnvp(os.P_NOWAIT, command[0], command)  # noqa: S606 - the command comes from the image
    if process > 0:
        terminate_when_idle(Path(master), process, float(timeout))
