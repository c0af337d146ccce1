"""Imitates macOS in each Python process that has this directory in its PYTHONPATH.

The standard library loses its Linux-only names, /proc cannot be opened, and worker processes are not forked.
``mypy --platform darwin`` lists the names that the product uses.
"""

import errno
import multiprocessing
import select
import sys
from importlib import import_module
from types import SimpleNamespace

from trio._core import _io_epoll

LINUX_NAMES = {
    "fcntl": "F_SETLEASE F_SETPIPE_SZ F_SETSIG",
    "os": "EFD_CLOEXEC EFD_NONBLOCK O_PATH RWF_NOWAIT eventfd eventfd_read eventfd_write getxattr listxattr "
    "pidfd_open pipe2 removexattr sched_getaffinity sched_setaffinity setxattr waitid",
    "select": "EPOLLIN POLLRDHUP epoll",
    "signal": "SIGRTMAX SIGRTMIN pidfd_send_signal sigtimedwait sigwaitinfo struct_siginfo",
    "socket": "AF_NETLINK NETLINK_ROUTE SOCK_CLOEXEC SOCK_NONBLOCK SO_BINDTODEVICE SO_PEERCRED TCP_INFO",
    "time": "CLOCK_BOOTTIME",
}


def hide_proc(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc"):
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", arguments[0])


_io_epoll.select = SimpleNamespace(**vars(select))  # on macOS, Trio would use kqueue
for module, names in LINUX_NAMES.items():
    for name in names.split():
        vars(import_module(module)).pop(name, None)
multiprocessing.set_start_method("spawn")
sys.addaudithook(hide_proc)
