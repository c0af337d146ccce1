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


@dataclass(frozen=True)
class Traffic:
    """Traffic counters of this network namespace since its creation."""

    datagrams: int
    """Number of UDP datagrams that programs have received."""
    ip_bytes: int
    """Bytes of all received IP packets, including headers and TCP. On loopback this equals the bytes sent."""

    def since(self, earlier: "Traffic") -> "Traffic":
        """Return the traffic between the reading `earlier` and this one."""
        return Traffic(self.datagrams - earlier.datagrams, self.ip_bytes - earlier.ip_bytes)


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process in seconds, including its threads that have exited."""
    return time.clock_gettime((~pid << 3) | CPUCLOCK_SCHED)


def memory(pid: int) -> Memory:
    """Return the memory usage of the process `pid`."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    kilobytes = {key: int(rest.split()[0]) for key, rest in (line.split(":", 1) for line in lines)}
    return Memory(resident=kilobytes["Rss"] * 1024, private=kilobytes["Private_Dirty"] * 1024)


def traffic() -> Traffic:
    """Return the counters of this process's network namespace."""
    datagrams = _counter("/proc/self/net/snmp", "Udp", "InDatagrams")
    return Traffic(datagrams, _counter("/proc/self/net/netstat", "IpExt", "InOctets"))


def _counter(path: str, section: str, name: str) -> int:
    """Read one counter from a file in which each section has a line of names and a line of values."""
    names, values = (
        line.split() for line in Path(path).read_text().splitlines() if line.startswith(f"{section}:")
    )
    return int(values[names.index(name)])
