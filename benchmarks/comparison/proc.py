"""Reads kernel counters: CPU time and memory of processes, and traffic in this namespace (proc(5))."""

import time
from dataclasses import dataclass
from pathlib import Path

CPUCLOCK_SCHED = 2
"""Linux derives a process's CPU clock ID from its PID and this clock type.

Python has no wrapper for clock_getcpuclockid(3), so `cpu_seconds` computes the ID itself.
"""


@dataclass(frozen=True)
class Memory:
    """Memory of one process in bytes."""

    resident: int
    private: int
    """Private dirty pages. This is the memory that each additional agent costs."""


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process in seconds, including its threads that have exited."""
    return time.clock_gettime((~pid << 3) | CPUCLOCK_SCHED)


def memory(pid: int) -> Memory:
    """Return the memory usage of the process `pid`."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    kilobytes = {key: int(rest.split()[0]) for key, rest in (line.split(":", 1) for line in lines)}
    return Memory(resident=kilobytes["Rss"] * 1024, private=kilobytes["Private_Dirty"] * 1024)


def ip_bytes() -> int:
    """Return the bytes of all IP packets in this network namespace so far, including their headers."""
    lines = Path("/proc/self/net/netstat").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("IpExt:"))
    return int(values[names.index("InOctets")])
