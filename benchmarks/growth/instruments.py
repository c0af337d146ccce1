"""Measures a process from outside: its CPU time, its wake-ups, and the stalls of its event loop (proc(5))."""

import itertools
import os
import re
import socket
import threading
import time
from pathlib import Path
from typing import Self

from benchmarks.comparison.proc import cpu_seconds
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Ping

PING_PAUSE = 0.01
"""Seconds between an ack and the next ping. A measured stall can be too short by this much."""
PING_TIMEOUT = 60.0


def cpu_with_children(pid: int) -> float:
    """Return the CPU seconds of a process and of its child processes that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks = fields[13:15]
    return cpu_seconds(pid) + (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")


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

    def __init__(self, pid: int, agent: Address) -> None:
        self.elapsed = 0.0
        """The longest wait in seconds. It depends on the other load on the machine."""
        self.cpu = 0.0
        """The most CPU seconds that the agent's main thread used during one wait."""
        self._schedstat = Path(f"/proc/{pid}/task/{pid}/schedstat")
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
            for sequence in itertools.count(1):
                started, used = time.monotonic(), self._main_thread_cpu()
                sock.sendto(encode(Ping(sequence)), (self._agent.host, self._agent.port))
                try:
                    sock.recv(65536)
                except TimeoutError:
                    self._stop.set()
                self.elapsed = max(self.elapsed, time.monotonic() - started)
                self.cpu = max(self.cpu, self._main_thread_cpu() - used)
                if self._stop.wait(PING_PAUSE):
                    return

    def _main_thread_cpu(self) -> float:
        return int(self._schedstat.read_text().split()[0]) / 1e9
