"""Wrappers for the pidfd system calls that also work on Python builds without pidfd support.

A Python that was built for older systems, such as conda-forge's, lacks only the wrapper functions. The kernel
still provides the system calls, and their numbers are the same on all architectures.
"""

import os
import signal

P_PIDFD: int = getattr(os, "P_PIDFD", 3)
"""The id type that makes `os.waitid` accept a pidfd."""
_SEND_SIGNAL, _OPEN = 424, 434


def open_pidfd(pid: int) -> int:
    """Return a pidfd for process `pid`. Raises OSError in the same cases as `os.pidfd_open`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _syscall(_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: signal.Signals) -> None:
    """Send a signal through `pidfd`. Raises OSError in the same cases as `signal.pidfd_send_signal`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _syscall(_SEND_SIGNAL, pidfd, number, None, 0)


def _syscall(*arguments: int | None) -> int:
    import ctypes  # rarely needed

    libc = ctypes.CDLL(None, use_errno=True)
    libc.syscall.restype = ctypes.c_long
    result: int = libc.syscall(*(arg if arg is None else ctypes.c_long(arg) for arg in arguments))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
