"""Measures a process from outside: its CPU time, its wake-ups, and the stalls of its event loop (proc(5))."""

import itertools
import os
import re
import socket
import struct
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Self

from benchmarks.comparison.proc import cpu_seconds
from gossip.agent.node.envelope import Envelope
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Ping

MIB = 2**20
PING_PAUSE = 0.01
"""Seconds between an ack and the next ping. A measured stall can be too short by this much."""
PING_TIMEOUT = 60.0
PLAIN = Envelope(compress=False, keyring=None)
SO_TIMESTAMP = 29
TIMEVAL = struct.Struct("ll")


def cpu_with_children(pid: int) -> float:
    """Return the CPU seconds of a process and of its child processes that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks = fields[13:15]
    return cpu_seconds(pid) + (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")


def main_thread_cpu(pid: int) -> float:
    """Return the CPU seconds of a process's main thread."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def wakeups(pid: int) -> dict[str, int]:
    """Return how often each thread of a process has gone to sleep, by thread ID."""
    counts = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        try:
            status = (thread / "status").read_text()
        except OSError:  # the thread has just exited
            continue
        counts[thread.name] = int(re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", status, re.MULTILINE)[0])
    return counts


class StallMeter:
    """Pings an agent for the duration of a ``with`` block, and records the longest wait for an ack.

    An ack needs a few turns of the event loop, so a wait can consist of several shorter stalls.
    """

    def __init__(
        self,
        pid: int,
        agent: Address,
        envelope: Envelope = PLAIN,
        clock: Callable[[int], float] = main_thread_cpu,
    ) -> None:
        self.elapsed = 0.0
        """The longest wait in seconds. It depends on the other load on the machine."""
        self.cpu = 0.0
        """The most CPU seconds that `clock` counted during one wait."""
        self._clock = partial(clock, pid)
        self._envelope = envelope
        self._agent = agent
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._ping_until_stopped, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _ping_until_stopped(self) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(PING_TIMEOUT)
            sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
            for sequence in itertools.count(1):
                ping = self._envelope.packet([encode(Ping(sequence))], crc=False)
                used, started = self._clock(), time.time()
                sock.sendto(ping, (self._agent.host, self._agent.port))
                waited = _next_arrival(sock) - started
                self.elapsed = max(self.elapsed, waited)
                # The agent works on while this thread waits to be scheduled.
                self.cpu = max(self.cpu, min(self._clock() - used, waited))
                if self._stop.wait(PING_PAUSE):
                    return


def _next_arrival(sock: socket.socket) -> float:
    """Return the Unix time at which the kernel receives the next datagram, or at which the wait times out."""
    try:
        _, [(_, _, stamp)], *_ = sock.recvmsg(65536, socket.CMSG_SPACE(TIMEVAL.size))
    except TimeoutError:
        return time.time()
    seconds, microseconds = TIMEVAL.unpack(stamp)
    return seconds + microseconds / 1e6
