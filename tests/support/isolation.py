"""Keeps tests that run at the same time apart."""

import atexit
import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache
from itertools import cycle, islice
from pathlib import Path
from random import SystemRandom
from unittest.mock import patch

CLONE_NEWNET = 0x40000000  # <linux/sched.h>
CLONE_NEWNS = 0x20000
MS_REC, MS_SLAVE = 0x4000, 0x80000  # <linux/mount.h>
OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
SYSTEM_CAS = Path("/etc/ssl/certs")
SIOCSIFFLAGS, IFF_UP = 0x8914, 0x1  # <linux/sockios.h>, <linux/if.h>

_PORT_RANGE = range(21_000, 32_000)
"""Below the kernel's ephemeral ports, so that a socket that binds port 0 cannot take one of these ports."""


def skip_reverse_lookups() -> None:
    """Keep `http.server` from looking up its own address, which takes 10 s if no name server responds."""
    socket.getfqdn = lambda name="": name or socket.gethostname()


def enter_private_network() -> None:
    """Move this thread and its future children into a new network namespace, if the machine allows that."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0:
        with socket.socket() as control:
            fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def separate_trio_threads() -> AbstractContextManager[object]:
    """Give the block its own worker threads.

    Trio reuses idle threads, even in later tests, and a thread stays in the namespace in which it started.
    """
    from trio._core import _thread_cache  # the image builder imports this module without Trio

    return patch.object(_thread_cache, "THREAD_CACHE", _thread_cache.ThreadCache())


@contextmanager
def network_namespace(path: Path = OWN_NAMESPACE) -> Iterator[None]:
    """Move this thread into the network namespace at `path`, and back when the block ends."""
    setns = ctypes.CDLL(None).setns
    with OWN_NAMESPACE.open() as own, path.open() as other, separate_trio_threads():
        assert setns(other.fileno(), CLONE_NEWNET) == 0
        try:
            yield
        finally:
            assert setns(own.fileno(), CLONE_NEWNET) == 0


def keep_one_system_ca() -> None:
    """Show only one system CA to this thread and its future children, if the machine allows that.

    HAProxy parses all system CAs at each start and reload, which takes most of its CPU time in a test. The
    change is made in a new mount namespace, so other processes do not see it.
    """
    libc = ctypes.CDLL(None)
    kept = next(SYSTEM_CAS.glob("*.pem"), None)
    if kept is None or libc.unshare(CLONE_NEWNS) != 0:
        return
    if libc.mount(None, b"/", None, MS_REC | MS_SLAVE, None) != 0:  # a mount would reach the machine
        return
    content = kept.read_bytes()
    if libc.mount(b"tmpfs", bytes(SYSTEM_CAS), b"tmpfs", 0, b"mode=755") == 0:
        kept.write_bytes(content)


def free_block() -> str:
    """Reserve a block of loopback addresses until this process exits, and return its first three octets.

    The reservation is an abstract socket, which is visible exactly where the addresses are: in one network
    namespace. The generator is not Python's shared one, because Hypothesis seeds that alike in all processes.
    """
    reservation, generator = socket.socket(socket.AF_UNIX), SystemRandom()
    atexit.register(reservation.close)
    while True:
        block = f"127.{generator.randrange(64, 128)}.{generator.randrange(1, 255)}"
        with suppress(OSError):
            reservation.bind(f"\0gossip-tests-{block}")
            return block


@cache
def _ports(pid: int) -> Iterator[int]:
    """Return the ports that the process `pid` tries. Forked processes must not choose the same ports."""
    return islice(cycle(_PORT_RANGE), pid * 997 % len(_PORT_RANGE), None)


def free_port_on(host: str) -> int:
    """Return an unused port. Consecutive calls return different ports."""
    for port in islice(_ports(os.getpid()), len(_PORT_RANGE)):
        with socket.socket() as probe, suppress(OSError):
            probe.bind((host, port))
            return port
    raise OSError(f"no free port on {host}")
