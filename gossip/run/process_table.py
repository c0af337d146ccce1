"""Reads the descendants of a process, and their open files, from /proc."""

import marshal
import os

from gossip.run.recipients import Process
from gossip.system.kernel_files import process_fields, read_file

_STATE, _PARENT, _SESSION, _IGNORED, _CAUGHT = 0, 1, 3, 30, 31
"""Indexes into `process_fields`."""


def read_tree(root: int) -> list[Process]:
    """Return the process `root` and its descendants, without their pipes. The list is empty without /proc."""
    processes = []
    for pid, fields in _descendants(root).items():
        arguments = read_file(f"/proc/{pid}/cmdline").split("\0")
        parent, caught, ignored = int(fields[_PARENT]), int(fields[_CAUGHT]), int(fields[_IGNORED])
        processes.append(Process(pid, parent, arguments, caught, ignored, session=int(fields[_SESSION])))
    return processes


def read_processes(root: int) -> list[Process]:
    """Return `read_tree` with the pipes of shells and their commands. Only those form pipelines."""
    processes = read_tree(root)
    shells = {process.pid for process in processes if process.is_shell}
    for process in processes:
        if process.is_shell or process.parent in shells:
            files = _open_files(process.pid)
            process.input_pipe, process.output_pipe = _pipe(files, "0"), _pipe(files, "1")
    return processes


def may_own_socket(root: int, inodes: list[str]) -> bool:
    """Return False if it is certain that neither `root` nor its descendants have one of these sockets.

    A container's first process stands for the whole container, including the commands of ``docker exec``.
    """
    names = {f"socket:[{inode}]" for inode in inodes}
    for pid in _all_pids() if root == 1 else _descendants(root):
        files = _open_files(pid)
        if files is None or not names.isdisjoint(files.values()):
            return True
    return False


def is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    fields = process_fields(pid)
    return bool(fields) and fields[_STATE] != "Z"


def owner_of(pid: int) -> tuple[int, int]:
    """Return the real user ID and group ID of a process.

    Raises:
        ProcessLookupError: the process has exited.
    """
    status = read_file(f"/proc/{pid}/status")
    if not status:
        raise ProcessLookupError
    user, group = (int(status.partition(label)[2].split()[0]) for label in ("\nUid:", "\nGid:"))
    return user, group


def _all_pids() -> list[int]:
    try:
        return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208
    except OSError:
        return []


def _descendants(root: int) -> dict[int, list[str]]:
    """Return the fields of `root` and of its descendants. Each process comes before its children."""
    stats = {pid: fields for pid in _all_pids() if (fields := process_fields(pid))}
    found = {}
    pending = [root] if root in stats else []
    while pending:
        pid = pending.pop()
        found[pid] = stats.pop(pid)
        pending += [child for child, fields in stats.items() if int(fields[_PARENT]) == pid]
    return found


def _pipe(files: dict[str, str] | None, descriptor: str) -> str | None:
    if files is None:
        return None
    target = files.get(descriptor, "")
    return target if target.startswith("pipe:") else ""


def _open_files(pid: int) -> dict[str, str] | None:
    """Return what each descriptor of a process refers to, or None if the kernel does not show that."""
    try:
        try:
            return _read_links(pid)
        except PermissionError:
            return _read_links_as_owner(pid)
    except (OSError, EOFError):
        is_exiting = not read_file(f"/proc/{pid}/cmdline")
        return {} if is_exiting else None


def _read_links(pid: int) -> dict[str, str]:
    links = {}
    for descriptor in os.listdir(f"/proc/{pid}/fd"):  # noqa: PTH208
        try:
            links[descriptor] = os.readlink(f"/proc/{pid}/fd/{descriptor}")  # noqa: PTH115
        except FileNotFoundError:  # closed in the meantime
            continue
    return links


def _read_links_as_owner(pid: int) -> dict[str, str]:
    """Read the links of an application that has switched users. A container's root lacks CAP_SYS_PTRACE.

    A child does that, because a change of user would close this process's /proc/PID/fd to the application.

    Raises:
        EOFError: the owner cannot read the links either, or this process cannot become the owner.
    """
    user, group = owner_of(pid)
    read_end, write_end = os.pipe()
    with open(read_end, "rb") as source:  # noqa: PTH123
        with open(write_end, "wb", buffering=0) as sink:  # noqa: PTH123
            child = os.fork()
            if child == 0:
                try:
                    os.setegid(group)
                    os.seteuid(user)
                    marshal.dump(_read_links(pid), sink)
                finally:
                    os._exit(0)
        written = source.read()
    os.waitpid(child, 0)
    links: dict[str, str] = marshal.loads(written)  # noqa: S302 - written by the child above
    return links
