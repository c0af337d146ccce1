"""One server of the simulated HAProxy (`lb.sim.haproxy`): its state, health checks and counters."""

from collections import Counter
from math import inf

from lb.haproxy.backend.defaults import CHECK_INTERVAL, FAST_CHECKS
from lb.haproxy.config.proxy import seconds_of
from lb.policy.health import Health
from lb.policy.plan import Server
from lb.policy.view import AttemptCounters, Check, CheckState, ServerName, ServerView, Traffic
from lb.sim.servers import ConnectFailure, Outcome, SocketAddress

INTER = seconds_of(CHECK_INTERVAL) or 0.0
FASTINTER, DOWNINTER = (seconds_of(FAST_CHECKS[key]) or 0.0 for key in ("fastinter", "downinter"))
FALL, RISE = int(FAST_CHECKS["fall"]), int(FAST_CHECKS["rise"])
_FAULTS = (Outcome.NO_CONNECTION, Outcome.CLOSED, Outcome.TIMED_OUT, Outcome.TRUNCATED)
_CHECK_STATES = {
    None: CheckState.PASSED,
    ConnectFailure.REFUSED: CheckState.REFUSED,
    ConnectFailure.SILENT: CheckState.UNREACHABLE,
    ConnectFailure.UNHEALTHY: CheckState.FAILED,
}


class WorkerServer:
    """One server of a worker, with its health check state."""

    def __init__(self, server: Server, now: float, *, is_up: bool) -> None:
        self.name = ServerName(server.backend, server.name)
        self.line = server
        self.is_up = is_up
        self.was_up, self.changed_at = is_up, now  # as of the last `note_state`
        self.down_at = inf  # when a failed check or connection last marked it DOWN
        self.is_unchecked = is_up  # UP but not yet checked, so the first failed check marks it DOWN
        self.is_drained = False
        self.is_disabled = False  # in maintenance
        self.check_state = CheckState.PENDING
        self.health = Health.UNKNOWN if is_up else Health.DOWN
        self.streak = 0  # consecutive checks that contradict `is_up`
        self.check_at = inf  # when the next check begins; infinity during a check
        self.in_flight = 0
        self.outcomes = Counter[Outcome]()  # of the attempts that have ended
        self.retried = 0  # failed attempts that were followed by another one
        self._view = ServerView(Traffic.DOWN)
        self._viewed: object = None  # the state from which `_view` was built

    @property
    def address(self) -> SocketAddress:
        """The host and the port of the server."""
        return self.line.host, self.line.port

    @property
    def gets_requests(self) -> bool:
        """Whether the server is in rotation."""
        return self.is_up and not self.is_drained

    @property
    def is_checking(self) -> bool:
        """Whether a health check is in progress."""
        return self.check_at == inf

    def end_attempt(self, outcome: Outcome) -> None:
        """Count an attempt that is no longer in flight."""
        self.in_flight -= 1
        self.outcomes[outcome] += 1

    def note_state(self, now: float) -> None:
        """Record the time if the server has gone UP or DOWN since the previous call."""
        if self.is_up is not self.was_up:
            self.was_up, self.changed_at = self.is_up, now

    def begin_maintenance(self) -> None:
        """Stop all requests and health checks."""
        if self.is_up:
            self.down_at = inf  # that outage is over, and no check can notice the next one
        self.is_disabled = self.is_drained = True
        self.is_up = self.is_unchecked = False
        self.streak = 0
        self.health = self.health if self.health.is_down else Health.UNKNOWN

    def end_maintenance(self, *, is_up: bool) -> None:
        """Resume the health checks. If `is_up`, the server is reported as healthy before any check."""
        self.is_disabled, self.is_up = False, is_up
        self.health = Health.UP if is_up else Health.DOWN

    def record_check(self, failure: ConnectFailure | None) -> None:
        """Record the result of a health check. `failure` is None if the check passed."""
        self.check_state = _CHECK_STATES[failure]
        contradicts = self.is_up is (failure is not None)
        self.streak = self.streak + 1 if contradicts else 0
        if contradicts and (self.is_unchecked or self.streak >= (FALL if self.is_up else RISE)):
            self.is_up = not self.is_up
            self.streak = 0
        self.is_unchecked = False
        self._update_health(failure)

    def _update_health(self, failure: ConnectFailure | None) -> None:
        if self.is_up and failure is not ConnectFailure.SILENT:
            self.health = Health.UP
        elif failure is not None:
            self.health = Health.REFUSED if failure is ConnectFailure.REFUSED else Health.DOWN

    @property
    def check_delay(self) -> float:
        """The seconds from the end of a check to the start of the next."""
        if self.streak:
            return FASTINTER
        return INTER if self.is_up else DOWNINTER

    @property
    def reported_health(self) -> Health:
        """The server's health, as `lb.haproxy.balancer` would report it."""
        if not self.is_drained:
            return self.health
        return {Health.UP: Health.DRAINED, Health.UNKNOWN: Health.IDLE}.get(self.health, self.health)

    @property
    def traffic(self) -> Traffic:
        """Whether the server gets new requests, or why it does not."""
        if self.is_disabled:
            return Traffic.MAINTENANCE
        if not self.is_up:
            return Traffic.DOWN
        return Traffic.DRAINED if self.is_drained else Traffic.ACTIVE

    def view(self, old_requests: int, now: float) -> ServerView:
        """Return the server as `lb.haproxy.balancer` would report it: the same object until it changes."""
        self.note_state(now)
        age = int(now - self.changed_at)
        rotation = self.line, self.is_up, self.is_drained, self.is_disabled, age
        checks = self.health, self.check_state, self.check_at, self.streak
        state = rotation, checks, self.in_flight, self.outcomes.total(), self.retried, old_requests
        if state != self._viewed:
            self._view, self._viewed = self._build_view(old_requests, age), state
        return self._view

    def _build_view(self, old_requests: int, age: int) -> ServerView:
        is_changing, reason = self.streak > 0, self.health.value
        check = Check(
            self.check_state, reason, is_http=True, is_running=self.is_checking, is_changing=is_changing
        )
        errors = self.outcomes[Outcome.ERROR]
        return ServerView(
            self.traffic,
            self.reported_health,
            check,
            self.line.address,
            requests=self.in_flight,
            responses=errors + self.outcomes[Outcome.SUCCESS] + self.outcomes[Outcome.TRUNCATED],
            errors=errors,
            attempts=self._attempts(),
            unchanged_for=age,
            old_requests=old_requests,
            check_interval=INTER,
        )

    def _attempts(self) -> AttemptCounters:
        outcomes = self.outcomes
        return AttemptCounters(
            started=outcomes.total() + self.in_flight,
            redispatched=self.retried,
            faults=sum(count for outcome, count in outcomes.items() if outcome in _FAULTS),
            server_aborts=outcomes[Outcome.TRUNCATED],
            client_aborts=outcomes[Outcome.ABANDONED],
        )
