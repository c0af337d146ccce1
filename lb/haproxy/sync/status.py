"""Why HAProxy does not run the desired configuration, and since when. This module does no I/O.

`lb.haproxy.sync.applier.ConfigApplier.status` is the only source. The status, the metrics and the commands
read it, and keep no clock of their own.
"""

from enum import Enum, auto

from msgspec import Struct

GRACE = 10.0
"""Seconds for which a problem may be part of a change in progress, before it is reported as a fault."""


class Blocker(Enum):
    """Why the desired configuration is not in effect."""

    FROZEN = auto()
    RENDER_FAILED = auto()
    REJECTED_EDIT = auto()  # the operator's edit of haproxy.cfg or of the template does not work
    UNREADABLE_FILE = auto()
    EXTERNAL_CHANGE = auto()  # with --on-foreign-edit=hold
    USER_EDIT = auto()  # `lb.daemon.watch` validates it, and then requests a new configuration
    REJECTED = auto()
    RECENT_RELOAD = auto()
    OLD_WORKERS = auto()
    CERTIFICATE_WRITER = auto()  # another process is still writing a certificate file
    SLOW_WORKER = auto()
    UNREACHABLE = auto()  # the file is right, and HAProxy reads it when it is back


_SCHEDULED_RELOAD = (Blocker.RECENT_RELOAD, Blocker.OLD_WORKERS)
_INVALID_INPUT = (Blocker.RENDER_FAILED, Blocker.REJECTED_EDIT)
_NEEDS_OPERATOR = (*_INVALID_INPUT, Blocker.UNREACHABLE, Blocker.EXTERNAL_CHANGE, Blocker.UNREADABLE_FILE)


class SyncStatus(Struct, frozen=True):
    """How HAProxy differs from the desired configuration. The default value means that it does not differ.

    Attributes:
        blocker: what the change is waiting for. None if no change is waiting.
        problem: the difference, as a text for operators. "" if there is none.
        since: when HAProxy stopped being up to date, on Trio's clock. None if there is no problem.
    """

    blocker: Blocker | None = None
    problem: str = ""
    since: float | None = None

    @property
    def needs_operator(self) -> bool:
        """Whether waiting does not remove the blocker."""
        return self.blocker in _NEEDS_OPERATOR

    def fault(self, now: float) -> str:
        """Return the problem if an operator should hear of it, or "" during an ordinary change.

        A reload that waits for its turn is never a fault, because the settings limit that wait.
        """
        if self.since is None or self.blocker in _SCHEDULED_RELOAD:
            return ""
        if self.blocker in _INVALID_INPUT or now - self.since > GRACE:
            return self.problem
        return ""

    def followed_by(self, blocker: Blocker | None, problem: str, now: float) -> "SyncStatus":
        """Return the next status. The start time stays until HAProxy is up to date again."""
        if not problem:
            return SyncStatus(blocker)
        return SyncStatus(blocker, problem, now if self.since is None else self.since)
