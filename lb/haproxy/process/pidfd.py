"""Pid file descriptors, also on a Python that was built for older systems, as conda-forge's is.

Such a Python lacks only the functions: the kernel knows the calls, by the same numbers on all processors.
"""

import os
import signal

P_PIDFD: int = getattr(os, "P_PIDFD", 3)
"""What `os.waitid` calls them."""
_SEND_SIGNAL, _OPEN = 424, 434


def open_pidfd(pid: int) -> int:
    """Return a descriptor of the process `pid`; raises OSError as `os.pidfd_open`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call(_OPEN, pid, 0)


def signal_pidfd(handle: int, number: signal.Signals) -> None:
    """Send a signal to the process of a descriptor; raises OSError as `signal.pidfd_send_signal`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(handle, number)
    else:
        _call(_SEND_SIGNAL, handle, number, None, 0)


def _call(*words: int | None) -> int:
    import ctypes  # rarely needed

    libc = ctypes.CDLL(None, use_errno=True)
    libc.syscall.restype = ctypes.c_long
    result: int = libc.syscall(*(word if word is None else ctypes.c_long(word) for word in words))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
