"""What a load balancer is doing with its servers, in terms that fit any load balancer.

`WorkerView` is the result of one reading, and has a `ServerView` for each server. Failover, drains, deploys
and the status all decide from these types. For HAProxy, `lb.haproxy.api.show_stat` builds them.
"""

from collections.abc import Mapping
from enum import Enum, StrEnum, auto

from msgspec import Struct

from gossip.drain.comparison import Attempts
from lb.policy.health import Health

FULL_WEIGHT = 100
"""The value of `ServerView.slow_start` for a server that is not in slow start."""
RESPONSE_TIME_WINDOW = 512
"""The latest responses of which `ServerView.response_time` is the moving average.

HAProxy's manual says 1,024, but its ``TIME_STATS_SAMPLES`` is 512.
"""
NO_BACKEND = "no:backend"
"""The name in `WorkerView.backends` of the responses to requests that have reached no backend."""


class ServerName(Struct, frozen=True, order=True, gc=False, cache_hash=True):
    """A server's backend and name, which identify the server in the load balancer."""

    backend: str
    server: str

    def __str__(self) -> str:
        """Return ``backend/server``."""
        return f"{self.backend}/{self.server}"


class WorkerIdentity(Struct, frozen=True):
    """Identifies a worker by its pid (in its own PID namespace) and its start time (Unix seconds)."""

    pid: int
    started: int


class Traffic(StrEnum):
    """Whether a server gets new requests, or why it does not."""

    ACTIVE = "active"
    BACKUP = "backup in use"
    STANDBY = "backup, not in use"
    NO_WEIGHT = "weight 0"
    DRAINED = "drained"
    MAINTENANCE = "maintenance"
    DOWN = "down"

    @property
    def gets_requests(self) -> bool:
        """Whether load balancing chooses the server for new requests."""
        return self in _GETS_REQUESTS

    @property
    def is_usable(self) -> bool:
        """Whether the server gets requests, or would as soon as the other servers are drained."""
        return self.gets_requests or self is Traffic.STANDBY


# Each poll tests these for every server, and Python 3.11 looks up the members of an enum slowly.
_GETS_REQUESTS = Traffic.ACTIVE, Traffic.BACKUP
_DRAINED = Traffic.DRAINED, Traffic.MAINTENANCE
_DOWN = Traffic.DOWN


class CheckState(Enum):
    """The result of a server's last health check."""

    NONE = auto()  # the server has no health check
    PENDING = auto()  # its first check has not finished
    PASSED = auto()
    REFUSED = auto()  # the host refuses connections, so the process is gone
    UNREACHABLE = auto()  # the connection timed out, or there is no route to the host
    SLOW = auto()  # the server accepted the connection, and did not respond in time
    FAILED = auto()  # any other failure, such as a wrong HTTP status


_PASSED = CheckState.PASSED
_TIMED_OUT = CheckState.UNREACHABLE, CheckState.SLOW


class Check(Struct, frozen=True, gc=False):
    """The last health check. A server that a command has marked down may still show one that passed."""

    state: CheckState = CheckState.NONE
    reason: str = ""  # why it failed, such as "Connection refused"
    code: str = ""  # the load balancer's own code, such as ``L4CON``; for display only
    is_http: bool = False
    http_status: int | None = None  # of the response to the check
    is_running: bool = False  # the next check is in progress
    is_changing: bool = False  # the result contradicts the server's state, and further checks will decide
    is_agent_down: bool = False  # the server is down because its agent check says so
    is_silent: bool = False  # the attempt to connect timed out; without a route, it fails at once

    @property
    def exists(self) -> bool:
        """Whether the server has a health check."""
        return self.state is not CheckState.NONE

    @property
    def has_failed(self) -> bool:
        """Whether the check has finished and did not pass."""
        return self.state not in (CheckState.NONE, CheckState.PENDING, CheckState.PASSED)

    @property
    def is_undecided(self) -> bool:
        """Whether the server's state awaits its first check, or further checks."""
        return self.state is CheckState.PENDING or self.is_changing

    @property
    def has_timed_out(self) -> bool:
        """Whether the check got no reaction at all."""
        return self.state in _TIMED_OUT

    @property
    def cannot_connect(self) -> bool:
        """Whether the check has failed before it had a connection."""
        return self.state in (CheckState.REFUSED, CheckState.UNREACHABLE)

    @property
    def failure(self) -> str:
        """Why a server is down, such as "Connection refused (L4CON)", even if no check has failed."""
        if not self.has_failed:
            return "not passed yet"
        return f"{self.reason} ({self.code})" if self.code else self.reason

    @property
    def is_redirect(self) -> bool:
        """Whether the check passed with a redirect, which proves little about the application."""
        return self.state is _PASSED and 300 <= (self.http_status or 0) < 400


class AttemptCounters(Struct, frozen=True, gc=False):
    """How a server's attempts to serve a request have begun and ended. Each retry is a new attempt."""

    started: int = 0
    redispatched: int = 0  # failed, and followed by an attempt at another server
    informational: int = 0  # 1xx responses: the start of a WebSocket, or interim responses
    faults: int = 0  # a connection or response error adds 0, 1 or 2, also if it is retried or an abort
    server_aborts: int = 0  # before or after the response header
    client_aborts: int = 0  # before or after the response header; each adds 1 or 2
    retried: int = 0  # a retry at the same server adds 1 or 2, and a redispatch adds 0 or 1
    declined: int = 0  # 3xx and 4xx responses
    internal_errors: int = 0  # of the load balancer; each may also count as a fault and a server abort

    @property
    def retries(self) -> int:
        """The fewest retries that explain the counters."""
        return max(self.redispatched, (self.retried + self.redispatched + 1) // 2)


class ServerView(Struct, frozen=True, gc=False):
    """One server at one moment.

    The counters begin at an arbitrary time, and say only what the server did. `lb.policy.error_rate` counts
    what clients received.
    """

    traffic: Traffic
    health: Health = Health.UNKNOWN
    check: Check = Check()
    address: str = ""  # where requests go, as ``host:port``; "" if that is unknown
    weight: int = 1  # the effective weight, after commands, agent checks and slow start
    slow_start: int = FULL_WEIGHT  # percent of its weight that the server gets so far
    requests: int = 0  # in flight or queued
    responses: int | None = None  # None if they are not counted, as in TCP mode
    errors: int = 0  # the 5xx among `responses`
    attempts: AttemptCounters = AttemptCounters()
    status: str = ""  # the load balancer's own words, such as ``UP 1/3``; for display only
    unchanged_for: int = 0  # seconds since the server last went up or down
    is_backup: bool = False
    is_excluded: bool = False  # it would get no requests even if it were undrained
    cookie: str = ""  # the value of its persistence cookie
    has_upgrades: bool = False  # it has sent a 1xx response, so its requests may be WebSockets
    queued: int = 0  # the `requests` that have not been sent to the server yet
    client_errors: int = 0  # the 4xx among `responses`
    response_time: float | None = None  # the average seconds until a response's header, if they are measured
    denied: int = 0  # the requests that a rule has denied; counted only for a frontend or a backend
    # Only `lb.balancer.DrainingBalancer.view` knows the remaining fields.
    old_requests: int = 0  # in flight in processes that a reload has replaced
    check_interval: float = 2.0  # seconds from the end of a health check to the start of the next
    check_headers: tuple[tuple[str, str], ...] = ()  # of the HTTP health check
    is_manual: bool = False  # an operator has set its state in the load balancer itself
    is_disabling: bool = False  # it should be disabled, but clients with a session may still reach it

    @property
    def is_usable(self) -> bool:
        """Whether the server gets requests, or would as soon as the other servers are drained."""
        return self.traffic.is_usable

    def unfinished_responses(self, waiting: int) -> int:
        """Return the requests that are open after a response header, if `waiting` requests have none."""
        return max(0, self.requests - self.queued - waiting)

    @property
    def is_http(self) -> bool:
        """Whether the server's backend is in HTTP mode. Only there are responses counted."""
        return self.responses is not None

    @property
    def is_reachable(self) -> bool:
        """Whether a cookie or a ``use-server`` rule can select the server. A mere drain prevents neither."""
        return self.traffic not in (Traffic.DOWN, Traffic.MAINTENANCE)

    @property
    def is_down(self) -> bool:
        """Whether the server is marked down. This hides whether it is drained too."""
        return self.traffic is _DOWN

    @property
    def is_drained(self) -> bool:
        """Whether the server is drained or in maintenance."""
        return self.traffic in _DRAINED


class Responses(Struct, frozen=True, gc=False):
    """The responses that clients received, and the attempts that have ended without one."""

    total: int = 0
    errors: int = 0  # the 5xx, closed connections and truncated responses among `total`
    retried: int = 0  # failed attempts that a retry has hidden from the client
    abandoned: int = 0  # requests that the client cancelled before the response began
    client_errors: int = 0  # the 4xx among `total`, which are not failures
    redirects: int = 0  # the 3xx among `total`
    denied: int = 0  # the requests that a rule has denied; counted only for a backend
    timed: float = 0.0  # the responses whose times are in `seconds` (see `lb.policy.response_time`)
    seconds: float = 0.0

    def __add__(self, other: "Responses") -> "Responses":
        return Responses(
            self.total + other.total,
            self.errors + other.errors,
            self.retried + other.retried,
            self.abandoned + other.abandoned,
            self.client_errors + other.client_errors,
            self.redirects + other.redirects,
            self.denied + other.denied,
            self.timed + other.timed,
            self.seconds + other.seconds,
        )

    def __sub__(self, other: "Responses") -> "Responses":
        return Responses(
            self.total - other.total,
            self.errors - other.errors,
            self.retried - other.retried,
            self.abandoned - other.abandoned,
            self.client_errors - other.client_errors,
            self.redirects - other.redirects,
            self.denied - other.denied,
            self.timed - other.timed,
            self.seconds - other.seconds,
        )

    @property
    def by_class(self) -> dict[str, int]:
        """The responses by status class. The 5xx are all `errors`, and the 2xx include WebSockets."""
        successes = max(0, self.total - self.redirects - self.client_errors - self.errors)
        return {"2xx": successes, "3xx": self.redirects, "4xx": self.client_errors, "5xx": self.errors}

    @property
    def denials(self) -> "Responses":
        """The `denied` requests. Their status is unknown, so they are taken from the 4xx, then the 5xx."""
        client_errors = max(0, min(self.denied, self.client_errors))
        errors = max(0, min(self.denied - client_errors, self.errors))
        return Responses(self.denied, errors, client_errors=client_errors, denied=self.denied)

    @property
    def attempts(self) -> Attempts:
        """All attempts, and those that did not end well."""
        without_response = self.retried + self.abandoned
        return Attempts(self.total + without_response, min(self.errors, self.total) + without_response)


NO_RESPONSES = Responses()


class BackendView(Struct, frozen=True, gc=False):
    """The counters of one HTTP backend: what its clients received, since an arbitrary time.

    `responses` and `errors` can be too low for a moment, because they combine counters that change in turn.
    """

    responses: int = 0
    errors: int = 0  # the 5xx among `responses`, including the load balancer's own 502, 503 and 504
    unanswered: int = 0  # requests after which the client's connection was closed without a response
    started: int = 0  # decreases only if the counters start again
    tunnels: int = 0  # the WebSockets that have ended
    client_errors: int = 0  # the 4xx among `responses`
    redirects: int = 0  # the 3xx among `responses`
    denied: int = 0  # the requests that a rule has denied, with any status
    client_aborts: int = 0  # each adds 1 or 2, and may count as a 4xx that was never sent


Servers = Mapping[ServerName, ServerView]


class WorkerView(Struct, frozen=True, eq=False):
    """One reading of the process that serves the clients.

    `servers` includes those that the operator has configured. It is the same object as in the previous view,
    unless servers have been read since.
    """

    identity: WorkerIdentity | None = None  # None in the result of a poll that has failed
    taken_at: float = 0.0  # monotonic seconds at the start of the reading
    servers: Servers = {}
    backends: Mapping[str, BackendView] = {}
    requests: int | None = None  # since this process started, even if it has inherited its other counters
    thread_groups: int = 1  # the groups of threads that count a server's responses separately
    maxconn: int | None = None  # the global limit of connections with which this process has started
