"""Keeps tests that run at the same time apart."""

import atexit
import ctypes
import fcntl
import socket
import struct
from contextlib import suppress
from random import SystemRandom

CLONE_NEWNET = 0x40000000  # <linux/sched.h>
SIOCSIFFLAGS, IFF_UP = 0x8914, 0x1  # <linux/sockios.h>, <linux/if.h>


def enter_private_network() -> None:
    """Move this thread and its future children into a new network namespace, if the machine allows that."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0:
        with socket.socket() as control:
            fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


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
