"""Runs each trial in its own network namespace, so that traffic counters see only that trial (unshare(1)).

The trial also gets its own PID namespace. However the trial ends, the kernel then kills all its processes.
"""

import fcntl
import socket
import struct
import subprocess
from collections.abc import Sequence

SIOCSIFFLAGS = 0x8914
IFF_UP = 1
ISOLATE = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
ATTEMPTS = (["unshare", *ISOLATE], ["unshare", "--map-root-user", *ISOLATE])
"""The commands to try: first as root, then unprivileged, if the kernel allows user namespaces."""
DIE_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL", "--"]
ATTEMPT_LIMIT = 10.0


def isolating_command() -> Sequence[str]:
    """Return the command prefix that runs a program in new namespaces, or () if that is not possible."""
    for attempt in ATTEMPTS:
        command = [*DIE_WITH_PARENT, *attempt]
        try:
            done = subprocess.run([*command, "true"], capture_output=True, timeout=ATTEMPT_LIMIT, check=False)
        except FileNotFoundError:
            return ()
        if done.returncode == 0:
            return command
    return ()


def raise_loopback() -> None:
    """Bring up the loopback interface of a new network namespace."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh", b"lo", IFF_UP))
