"""Logs unexpected exceptions with a traceback, at a limited rate.

A bug triggered by one client, stream, background task or observer must end only that part, not the agent. The
code that runs such a part catches `Exception`, stops the part, and calls `BugReporter.report`.
"""

import logging

import trio

from gossip.serving.log.rate_limit import LogRateLimiter

log = logging.getLogger("gossip.agent")


class BugReporter:
    """Counts unexpected exceptions, and logs each kind at most once a minute."""

    __slots__ = ("_log_limiter",)

    def __init__(self) -> None:
        self._log_limiter = LogRateLimiter()

    def report(self, place: str, error: BaseException, consequence: str) -> None:
        """Log `error`, caught in `place`; `consequence` says which part ended because of it."""
        bug = unwrap_group(error)
        held = self._log_limiter.admit(f"{place} {type(bug).__name__}", trio.current_time())
        if held is not None:
            log.error(
                "this is a bug: please report it",
                exc_info=bug,
                extra={
                    "place": place,
                    "consequence": consequence,
                    "withheld": held,
                    "remedy": "open an issue in the repository's tracker, with this line",
                },
            )


def unwrap_group(error: BaseException) -> BaseException:
    """Unwrap exception groups with a single member, at any depth; return other groups unchanged."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error
