"""What a deploy needs from the host that it runs on.

`gossip.deploy.deploy` and `gossip.deploy.manual` do no I/O: they await the methods of a `DeployHost`. The
command line implements these methods with blocking calls, and the simulator with virtual time.
"""

from collections.abc import Collection, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

from gossip.deploy.page import Page
from gossip.deploy.skips import Skips
from gossip.drain.targets import Endpoint
from gossip.errors import GossipError
from gossip.text.shell import command_line

PRESENT = ("alive", "leaving")
"""The statuses of a member that responds to queries."""

Headers = Mapping[str, str]


class AgentLostError(GossipError):
    """The host's agent does not respond, or rejects a request."""


class Interrupted(BaseException):
    """A signal asks the process to end.

    Any method of a `DeployHost` may raise this, except `wait_for_command`.
    """

    def __init__(self, exit_code: int, reason: str = "interrupted") -> None:
        super().__init__(reason)
        self.exit_code = exit_code


class MemberView(NamedTuple):
    """A member, as the host's agent knows it."""

    name: str
    status: str
    tags: Mapping[str, str]
    host: str = ""


class ClusterView(NamedTuple):
    """The members that the host's agent knows."""

    me: MemberView
    others: Sequence[MemberView]
    connection: int = 0  # changes whenever the connection to the agent was lost and is new
    join_problem: str = ""  # why the agent has no peer although it has a seed


class CheckScope(Enum):
    """How much of a page a probe loads. Each scope includes the previous scopes."""

    FIRST_RESPONSE = auto()
    REDIRECTS = auto()
    ASSETS = auto()


class ProbeResult(NamedTuple):
    """Whether a service is ready, as seen from its own host."""

    problem: str = ""  # why it is not ready
    warning: str = ""  # why its readiness is doubtful
    has_timed_out: bool = False
    page: Page | None = None  # what has followed a passing first status
    status: int = 0  # of the first response, or 0 without a response
    ignorable: tuple[str, ...] = ()  # the values of ``--check-ignore`` that would remove the `problem`
    is_behind_nat: bool = False  # no connection was accepted, but other hosts may reach the service

    def advice(self, flag: str) -> str:
        """Return the end of an error message. `flag` sets the command's timeout."""
        if self.ignorable:
            flags = command_line(*(word for prefix in self.ignorable for word in ("--check-ignore", prefix)))
            examples = "as with a prefix that HAProxy strips, or a path that nobody needs"
            return f": add {flags} only if visitors are not affected, {examples}"
        if self.is_behind_nat:
            return ": if only other hosts can reach that port, leave out --check"
        return f": if it needs longer, raise {flag}" if self.has_timed_out else ""


class Risk(Enum):
    """Why a load balancer may still use a service while a command changes that service."""

    NO_BALANCER_KNOWN = auto()  # concerns every load balancer
    BALANCER_ABSENT = auto()
    LAST_SERVER = auto()
    OPEN_REQUESTS = auto()  # they have outlasted the drain timeout


class DeployWarning(NamedTuple):
    """A warning for the operator. If it announces a `risk`, `balancers` names the affected load balancers."""

    text: str
    risk: Risk | None
    balancers: Collection[str]

    @property
    def line(self) -> str:
        """The line in the command's output."""
        return f"warning: {self.text}"


class DeployHost(Protocol):
    """The agent, the clock, the services and the command of one deploy. Times are in seconds."""

    def now(self) -> float:
        """Return the monotonic time."""

    def wall_time(self) -> float:
        """Return the time since 1970."""

    def random(self) -> float:
        """Return a random number from 0 to 1."""

    def log(self, text: str) -> None:
        """Show the operator one line."""

    def note_wait(self, text: str) -> None:
        """Take the line that says what the command waits for, and show it whenever the output has paused."""

    def warn(self, warning: DeployWarning) -> None:
        """Show the operator a warning."""

    async def sleep(self, seconds: float) -> None:
        """Wait."""

    async def view(self) -> ClusterView:
        """Return the members, after one attempt to reconnect if necessary. Raises `AgentLostError`."""

    async def recently_gone(self, seconds: float) -> Collection[str]:
        """Return the load balancers that left or failed in the last `seconds`, if the agent knows that."""

    async def change_tags(self, tags: Mapping[str, str], delete: Sequence[str], *, wait: bool) -> None:
        """Change the agent's tags in one step. If `wait`, return only once the change is gossiped.

        Raises `AgentLostError`.
        """

    async def query(
        self, name: str, payload: bytes, members: Collection[str], seconds: float
    ) -> Mapping[str, bytes]:
        """Return the responses of `members` once all have responded, or after `seconds`.

        Raises `AgentLostError`.
        """

    async def probe(
        self, endpoint: Endpoint, check: str, headers: Headers, wait: float, scope: CheckScope, skips: Skips
    ) -> ProbeResult:
        """Request the path or URL `check` and allow it `wait` seconds. If `check` is "", only connect."""

    def listener(self, endpoint: Endpoint) -> object:
        """Return a value that changes when another socket listens at `endpoint`. Empty if none is seen."""

    def is_output_closed(self) -> bool:
        """Return whether this process's output has lost its reader, as when an ssh connection has closed."""

    def start_command(self) -> str:
        """Start the deploy's command. Return why that has failed, or ""."""

    async def wait_for_command(self, seconds: float) -> int | None:
        """Return the command's exit code, or None if it is still running after `seconds`."""

    def poll_leftover_processes(self) -> bool:
        """Return whether the command has exited and left processes behind in its process group."""
