"""The options of ``gossip deploy``, ``drain`` and ``undrain``, and how such a command can end."""

from enum import StrEnum

from msgspec import Struct

from gossip.deploy.host import AgentLostError, Interrupted
from gossip.drain.hold_query import Replacement
from gossip.drain.holds import Target
from gossip.errors import ConfigError

NOT_RUN = 127
"""The exit code if the deploy's command cannot be started, as in a shell."""
NOT_CONFIRMED = 124
"""The exit code if the load balancers did not confirm what the command needs. timeout(1) uses the same."""
AWAITS_ADMISSION = 75
"""The exit code of ``gossip ready`` in a new container that only waits for ``gossip admit`` (EX_TEMPFAIL)."""


class Options(Struct, frozen=True, kw_only=True):
    """What the operator has asked for. Times are in seconds."""

    id: str
    services: tuple[Target, ...] = ()  # empty for all
    role_tag: str = "role"
    turn_timeout: float = 1800.0
    drain_timeout: float = 60.0
    up_timeout: float = 120.0
    check: tuple[str, ...] = ()  # paths or URLs that must return 2xx or 3xx before a service gets traffic
    check_assets: bool = False  # whether the stylesheets and scripts of those pages must load too
    check_ignore: tuple[str, ...] = ()  # prefixes of the redirects and assets that are not requested
    soak: float = 0.0
    require_all_balancers: bool = False
    force: bool = False  # ignores a stopped release and a failed join; an undrain also ends running deploys
    keep_failed: bool = False  # whether ``gossip undrain`` leaves the hold of a failed deploy
    no_wait: bool = False  # whether ``gossip undrain`` skips its checks
    replacement: Replacement | None = None  # only for ``gossip admit``

    def __post_init__(self) -> None:
        """Raise `ConfigError` for flags that cannot take effect."""
        if self.check_assets and not self.check:
            raise ConfigError("--check-assets needs a page: add --check PATH, such as --check /")


class Result(StrEnum):
    """How a command ended. The values appear in ``--format json``."""

    OK = "ok"
    NOT_STARTED = "not-started"  # there was no turn, or a load balancer did not confirm the drain
    CANCELLED = "cancelled"  # by a failure, an operator or a later deploy, or the release is stopped
    COMMAND_FAILED = "command-failed"
    UNHEALTHY = "unhealthy"  # a service fails its check, its health check or its soak
    UNCONFIRMED = "unconfirmed"  # a load balancer did not confirm that it uses the services again
    INTERRUPTED = "interrupted"


class RolloutError(Exception):
    """A step has failed, and the command must end with `result`."""

    def __init__(self, result: Result, reason: str, exit_code: int = NOT_CONFIRMED) -> None:
        super().__init__(reason)
        self.result = result
        self.exit_code = exit_code


FAILURES = (RolloutError, AgentLostError, Interrupted)
"""The exceptions that can end a step."""


def as_error(failure: BaseException, without_agent: Result) -> RolloutError:
    """Return one of `FAILURES` as a `RolloutError`. `without_agent` is the result if the agent was lost."""
    if isinstance(failure, RolloutError):
        return failure
    if isinstance(failure, Interrupted):
        return RolloutError(Result.INTERRUPTED, str(failure), failure.exit_code)
    return RolloutError(without_agent, str(failure))


class DeployOutcome(Struct, frozen=True):
    """What is true when a command has ended. The field names are the keys of ``--format json``."""

    id: str
    result: Result
    exit_code: int
    message: str
    changed: bool  # whether the deploy's command was started
    services: tuple[str, ...]
    drained: tuple[str, ...]  # the services that stay out of rotation
    balancers: tuple[str, ...]  # that confirmed the last step
    absent_balancers: tuple[str, ...]
    warnings: tuple[str, ...]
    phases: dict[str, float]  # seconds spent in each phase
