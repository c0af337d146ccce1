"""The project's exceptions, and helpers for reporting operating system errors.

As in h11, a `LocalProtocolError` is a bug in the caller, and a `RemoteProtocolError` is a peer's fault.

Two exceptions are meant for the user, and are printed as a single line. `ConfigError` means that the user's
input is invalid, and gives exit code 2. `CommandFailedError` means that a command failed, and gives exit code
1.
"""

import errno

_PERMANENT_PATH_ERRORS = frozenset(
    (
        *(errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL),
        *(errno.EACCES, errno.EPERM, errno.EROFS, errno.ENXIO),
        None,  # raised by Python itself, for example for a socket path that is too long
    )
)


class GossipError(Exception):
    """Base class of all exceptions that this project raises deliberately."""


class LocalProtocolError(GossipError):
    """The caller used the protocol code incorrectly. No state has changed. In a log, this indicates a bug."""


class RemoteProtocolError(GossipError):
    """A peer sent data that violates the protocol. No state has changed.

    The caller should count and log the error, and drop the data.
    """


class ConfigError(GossipError):
    """A flag, file or value supplied by the user is invalid. The message names it and says what to do."""


class StartError(GossipError):
    """The agent cannot start, for a reason other than its configuration. The message is a single line."""


class JoinError(GossipError):
    """None of the seeds that a program tried to join has responded. The message gives each seed's error."""


class CommandFailedError(GossipError):
    """A command that the user ran has failed. The message is a single line, and the exit code is 1."""


def os_reason(error: OSError) -> str:
    """Return the operating system's error message in lower case, for use at the end of a sentence."""
    return (error.strerror or str(error)).lower()


def path_error(text: str, error: OSError) -> ConfigError | StartError:
    """Return the exception, with the message `text`, for a configured path that failed with `error`.

    A missing directory, a wrong file type or missing permissions persist until an operator fixes them. These
    give a `ConfigError`, so the agent exits with code 2 and its supervisor does not restart it. Other causes,
    such as a full disk or another agent using the path, may be temporary. These give a `StartError`.
    """
    return StartError(text) if is_transient(error) else ConfigError(text)


def is_transient(error: OSError) -> bool:
    """Return whether `error` may be temporary, so that a retry could succeed without an operator's help."""
    return error.errno not in _PERMANENT_PATH_ERRORS
