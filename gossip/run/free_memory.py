"""Finds out how much memory this process's container can still allocate."""

from gossip.system.kernel_files import read_file

UNLIMITED = float("inf")
CGROUP_DIRECTORY = "/sys/fs/cgroup"


def free_memory(root: str = "") -> float:
    """Return the bytes that are left in the host and in the control group. Cached files count as free.

    /proc and /sys are looked up in the directory `root`.
    """
    free = _read_counters(f"{root}/proc/meminfo").get("MemAvailable:", UNLIMITED) * 1024
    for line in read_file(f"{root}/proc/self/cgroup").splitlines():
        _, controller, group = line.split(":", 2)
        mount = f"{root}{CGROUP_DIRECTORY}/{controller}"  # version 2 names no controller
        # A container sees its own group at the mount point.
        free = min(free, _free_in_group(mount), _free_in_group(mount + group))
    return free


def _free_in_group(directory: str) -> float:
    counters = _read_counters(f"{directory}/memory.stat")
    used = sum(counters.get(name, 0) for name in ("anon", "rss", "shmem"))  # version 1 says rss for anon
    limit = read_file(f"{directory}/memory.max").strip()
    if limit.isdigit():
        return int(limit) - used
    return counters.get("hierarchical_memory_limit", UNLIMITED) - used


def _read_counters(path: str) -> dict[str, float]:
    """Parse a file whose lines begin with a name and a number."""
    rows = map(str.split, read_file(path).splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) > 1 and row[1].isdigit()}
