"""Restarts an agent's background tasks, such as a load balancer, when they fail.

A failed task is restarted with exponential backoff and does not stop the agent. `ConfigError` and
`StartError` are the exceptions: an operator must fix them, so they propagate.
"""

from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from gossip.errors import ConfigError, StartError
from gossip.serving.log.exceptions import BugReporter, unwrap_group
from gossip.system.backoff import Backoff

FIRST_BACKOFF = 1.0
"""Seconds before a failed task is restarted. The delay doubles with each consecutive failure."""
MAX_BACKOFF = 60.0
"""Maximum restart delay in seconds."""
STEADY_AFTER = 60.0
"""Seconds that a task must run before its backoff is reset."""

Host = TypeVar("Host")


async def keep_running(task: Callable[[Host], Awaitable[None]], host: Host, bugs: BugReporter) -> None:
    """Run `task` until it returns, and restart it after an unexpected exception.

    Raises:
        ConfigError, StartError: the task cannot run until an operator fixes the problem.
    """
    name = getattr(task, "__qualname__", type(task).__name__)
    backoff = Backoff(FIRST_BACKOFF, MAX_BACKOFF)
    failures = 0
    while True:
        started = trio.current_time()
        try:
            await task(host)
        except Exception as error:
            cause = unwrap_group(error)
            if isinstance(cause, ConfigError | StartError):
                raise cause from None
            failures = 1 if trio.current_time() - started >= STEADY_AFTER else failures + 1
            delay = backoff.delay(failures)
            bugs.report(f"task {name}", error, f"it is restarted after {delay:g} s")
        else:
            return
        await trio.sleep(delay)
