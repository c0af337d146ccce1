"""Reads the CPU time and the memory of a container from its control group (cgroups(7), version 1 or 2)."""

from collections import Counter
from contextlib import suppress
from pathlib import Path

from tests.e2e.containers.engine import Container

MOUNT = Path("/sys/fs/cgroup")


class ControlGroup:
    """All processes of a running container, including those of its health check."""

    def __init__(self, container: Container) -> None:
        lines = Path(f"/proc/{container.inspect()['State']['Pid']}/cgroup").read_text().splitlines()
        paths = dict(line.split(":", 2)[1:] for line in lines)
        # Version 1 has a hierarchy for each set of controllers. The only hierarchy of version 2 has no name.
        hierarchy = next((name for name in paths if "cpuacct" in name.split(",")), "")
        self._directory = MOUNT / hierarchy / paths[hierarchy].lstrip("/")

    def cpu_seconds(self) -> float:
        """Return the CPU time since the container started, including that of processes that have exited."""
        if (version_1 := self._directory / "cpuacct.usage").exists():
            return int(version_1.read_text()) / 1e9
        counters = dict(map(str.split, (self._directory / "cpu.stat").read_text().splitlines()))
        return int(counters["usage_usec"]) / 1e6

    def memory(self) -> Counter[str]:
        """Return the fields of smaps_rollup (proc(5)) in bytes, summed over the processes.

        The group's own memory counter is not comparable: it includes a program's file only if this
        container happened to be the first to read it.
        """
        total: Counter[str] = Counter()
        for pid in (self._directory / "cgroup.procs").read_text().split():
            with suppress(FileNotFoundError, ProcessLookupError):  # a health check has just exited
                for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]:
                    field, kilobytes, _ = line.split()
                    total[field.removesuffix(":")] += int(kilobytes) * 1024
        return total
