"""Starts Python programs in a site's namespaces, by forking a process that has already imported them.

Imports would otherwise take more CPU time than all requests of a run. Each version of gossip has one server,
which all sites share. `tests.support.forked` cannot do that: it serves one process and one version.
"""

import ctypes
import gc
import json
import os
import runpy
import signal
import socket
import sys
from importlib import import_module
from pathlib import Path

PRELOADED = (
    *("gossip.cli.main", "gossip.cli.commands.agent", "gossip.agent.service"),
    *("lb.cli.program", "lb.cli.serve", "benchmarks.matrix.app"),
    *("gunicorn.app.wsgiapp", "gunicorn.glogging", "gunicorn.workers.gthread", "gunicorn.workers.gasgi"),
)
MAX_MESSAGE = 65536
CAP_NET_ADMIN, CAPABILITY_VERSION = 12, 0x20080522  # <linux/capability.h>
PR_CAPBSET_DROP = 24  # <linux/prctl.h>
START_TIMEOUT = 60.0
_libc = ctypes.CDLL(None, use_errno=True)


def start(server: str, command: list[str], network: str, folder: Path, log: str) -> int:
    """Run ``python -m COMMAND`` in `folder`, without CAP_NET_ADMIN, and return its process group.

    The program gets the caller's environment, its PID and mount namespaces, and the network namespace at the
    path `network`. `server` is the path of a fork server's socket.
    """
    namespaces = [os.open(path, os.O_RDONLY) for path in ("/proc/self/ns/pid", "/proc/self/ns/mnt", network)]
    message = json.dumps([command, dict(os.environ), str(folder), log])
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(START_TIMEOUT)
        connection.connect(server)
        socket.send_fds(connection, [message.encode()], namespaces)
        for namespace in namespaces:
            os.close(namespace)
        return int(connection.recv(MAX_MESSAGE))


def serve(listener: socket.socket) -> socket.socket:
    """Fork for each connection. This returns only in the child, with that connection."""
    for name in PRELOADED:
        import_module(name)
    gc.freeze()  # otherwise garbage collection in the programs would write to shared memory pages
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the children
    while True:
        connection, _ = listener.accept()
        if os.fork() == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            listener.close()
            return connection
        connection.close()


def become_program(connection: socket.socket) -> None:
    """Run the program that `start` has requested on `connection`."""
    message, namespaces, _, _ = socket.recv_fds(connection, MAX_MESSAGE, 3)
    command, environment, folder, log = json.loads(message)
    for namespace in namespaces:
        _check(_libc.setns(namespace, 0))
        os.close(namespace)
    if os.fork():  # only a child enters the PID namespace
        connection.close()
        os.wait()
        os._exit(0)
    os.setsid()
    _drop_net_admin()
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    with Path(log).open("ab") as output:
        os.dup2(output.fileno(), sys.stdout.fileno())
        os.dup2(output.fileno(), sys.stderr.fileno())
    with connection:
        connection.send(b"%d" % os.getpid())
    sys.argv = command
    runpy.run_module(command[0], run_name="__main__", alter_sys=True)


def _drop_net_admin() -> None:
    """Take the capability from this process, and from the programs that it executes."""
    _check(_libc.prctl(PR_CAPBSET_DROP, CAP_NET_ADMIN, 0, 0, 0))
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0)
    sets = (ctypes.c_uint32 * 6)()
    _check(_libc.capget(header, sets))
    for index in range(3):  # effective, permitted and inheritable
        sets[index] &= ~(1 << CAP_NET_ADMIN)
    _check(_libc.capset(header, sets))


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


if __name__ == "__main__":
    become_program(serve(socket.socket(fileno=int(sys.argv[1]))))
