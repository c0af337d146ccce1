"""Finds out whether the container ends with this process, and then stops the event handlers in time.

When a container's first process exits, the kernel kills all others without SIGTERM. That also happens if the
first process only waits for this one, as a wrapper script or tini does.
"""

import os
import time

from gossip.run.application import send_signal, wait_for_exit
from gossip.run.process_table import read_tree
from gossip.run.recipients import Process
from gossip.system.kernel_files import read_file
from gossip.system.signals import signal

WRAPPERS = frozenset(
    ("tini", "tini-static", "docker-init", "podman-init", "catatonit", "dumb-init", "su", "runuser", "sudo")
)
"""Programs that start one command, and exit when it does."""
HANDLER_VARIABLE = "SERF_SELF_NAME"
"""The agent sets this variable for each event handler, and a handler's children inherit it."""
MAX_ENVIRONMENT_BYTES = 2**20
KILL_DELAY = 2.0
"""Seconds that a handler has between SIGTERM and SIGKILL."""


def ends_container() -> bool:
    """Return whether this process's exit ends its container."""
    if os.getpid() == 1:
        return True
    first = Process(1, 0, read_file("/proc/1/cmdline").split("\0"))
    if not (first.is_shell or first.program in WRAPPERS):  # a host has too many processes to read them all
        return False
    return is_main_process(read_tree(1), os.getpid())


def is_main_process(processes: list[Process], pid: int) -> bool:
    """Return whether each ancestor of `pid`, up to process 1, is a wrapper that exits after it. Pure."""
    by_pid = {process.pid: process for process in processes}
    process = by_pid.get(pid)
    while process is not None and process.pid != 1:
        parent = by_pid.get(process.parent)
        if parent is None or not _wraps(parent, process, processes):
            return False
        process = parent
    return process is not None


def _wraps(parent: Process, child: Process, processes: list[Process]) -> bool:
    """Return whether `parent` exists to run `child`. An orphan that process 1 has adopted does not count."""
    if not parent.is_shell:
        oldest = min(process.pid for process in processes if process.parent == parent.pid)
        return parent.program in WRAPPERS and child.pid == oldest
    is_interactive = parent.ignores(signal.SIGTSTP)
    if is_interactive or child.session != parent.session:
        return False
    # A script needs a trap to pass the container's stop signal on to ``COMMAND &``.
    is_in_background = child.ignores(signal.SIGQUIT)
    return parent.has_trap(signal.SIGTERM) or not is_in_background


def stop_handlers() -> None:
    """Send SIGTERM to the event handlers that agents have left to this process, and wait for their exit."""
    handlers = [process.pid for process in read_tree(os.getpid())[1:] if _is_handler(process.pid)]
    for pid in handlers:
        send_signal(pid, signal.SIGTERM)
    deadline = time.monotonic() + KILL_DELAY
    for pid in handlers:
        wait_for_exit(pid, deadline)


def _is_handler(pid: int) -> bool:
    variables = read_file(f"/proc/{pid}/environ", MAX_ENVIRONMENT_BYTES).split("\0")
    return any(variable.startswith(f"{HANDLER_VARIABLE}=") for variable in variables)
