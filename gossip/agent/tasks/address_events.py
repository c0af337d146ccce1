"""Waits for the kernel to report a change of this machine's IP addresses or interfaces (rtnetlink(7))."""

import socket
from contextlib import suppress
from typing import Self

import trio

SAFETY_INTERVAL = 30.0
"""Maximum seconds of one wait. A sandbox may accept the subscription and never send a report."""
_RTMGRP_LINK, _RTMGRP_IPV4_IFADDR, _RTMGRP_IPV6_IFADDR = 0x1, 0x10, 0x100


class AddressEvents:
    """A subscription to the kernel's reports. Use it as a context manager."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None

    def __enter__(self) -> Self:
        try:
            kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
            self._socket = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
            self._socket.bind((0, _RTMGRP_LINK | _RTMGRP_IPV4_IFADDR | _RTMGRP_IPV6_IFADDR))
        except OSError:
            self.__exit__()
        return self

    def __exit__(self, *_: object) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    async def wait(self) -> None:
        """Wait until something may have changed since the last wait. Without netlink, return at once."""
        if self._socket is None:
            return
        with trio.move_on_after(SAFETY_INTERVAL):
            await trio.lowlevel.wait_readable(self._socket)
        with suppress(OSError):  # the queue is empty, or it has overflowed
            while self._socket.recv(1):  # this discards the rest of the report
                pass
