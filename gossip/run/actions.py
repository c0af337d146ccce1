"""What a supervisor tells the parent process to do."""


class StartApplication:
    """Start the application again."""


class SignalApplication:
    """Pass a signal on to the application."""

    def __init__(self, number: int) -> None:
        self.number = number


class StopApplication:
    """Send the application its stop signal. It counts as running until all recipients have exited."""

    def __init__(self, number: int) -> None:
        self.number = number


class KillApplication:
    """Send SIGKILL to the application."""


class StartAgent:
    """Start an agent that waits at most `port_timeout` seconds for the application's port before it joins.

    With `needs_address`, the agent also waits until the host has an address. With `needs_accept`, an open
    port is not enough: the application must accept a connection.
    """

    def __init__(self, port_timeout: float, *, needs_address: bool, needs_accept: bool) -> None:
        self.port_timeout = port_timeout
        self.needs_address = needs_address
        self.needs_accept = needs_accept


class SignalAgent:
    """Send the agent a signal."""

    def __init__(self, number: int) -> None:
        self.number = number


class KillAgent:
    """Send SIGKILL to the agent. Its exit is not reported to the supervisor."""


class Log:
    """Write a log line."""

    def __init__(self, level: str, message: str, fields: dict[str, int]) -> None:
        self.level = level
        self.message = message
        self.fields = fields


class Exit:
    """End the parent process."""

    def __init__(self, code: int) -> None:
        self.code = code


Action = (
    StartApplication
    | SignalApplication
    | StopApplication
    | KillApplication
    | StartAgent
    | SignalAgent
    | KillAgent
    | Log
    | Exit
)


class _LogActions:
    """Creates `Log` actions with the calls of a logger."""

    def info(self, message: str, **fields: int) -> Log:
        return Log("info", message, fields)

    def warning(self, message: str, **fields: int) -> Log:
        return Log("warn", message, fields)

    def error(self, message: str, **fields: int) -> Log:
        return Log("error", message, fields)


log = _LogActions()
