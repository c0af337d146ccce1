"""Detects a system on which the agent and the load balancer cannot run, such as macOS."""

import errno
import os
import select
import sys

from gossip.errors import ConfigError

LINUX_ADVICE = (
    "run the program on Linux, or try the demo in a clone with 'docker compose up --build --scale web=5'"
)


def require_linux() -> None:
    """Raise ConfigError without Linux. As with an invalid setting, restarting the program does not help."""
    if not has_linux_calls():
        raise ConfigError(f"this system ({sys.platform}) lacks Linux's epoll or eventfd: {LINUX_ADVICE}")


def has_linux_calls() -> bool:
    """Return whether epoll and eventfd exist. An emulator of Linux may lack them."""
    try:
        select.epoll().close()
        os.close(os.eventfd(0))
    except AttributeError:
        return False
    except OSError as error:
        return error.errno != errno.ENOSYS  # other errors are reported when the call is really used
    return True
