"""Decides which servers stay in rotation although their health checks time out. No I/O.

A server whose workers are all busy responds to a health check no sooner than to a client. If HAProxy marked
all such servers DOWN, clients would get 503 although they only had to wait. But a hung server looks the same,
and must leave the rotation if another server can take its requests. So checks that time out may remove any
server of a backend except the last ones:

- While no server of the backend passes its check, the servers in rotation stay there. HAProxy marks a server
  DOWN after several failed checks in a row, so that count is reset after each timeout.
- If the backend has no server in rotation, its servers that are DOWN after a timeout return.

Waiting helps only if the servers catch up. If they respond and their queues still grow, all requests would
soon be late. HAProxy may then mark them DOWN, which sheds the excess load.

A server that cannot be reached is kept in the same way, for `MAX_UNREACHABLE_TIME`. Otherwise the requests
that are still trying to connect would be redispatched, find no server, and fail. If they can wait for a
server instead, it is not kept: the waiting requests would be released to it, and use up their retries. The
default wait then lasts for `MAX_UNREACHABLE_TIME` and holds any number of requests, so that it saves as many
requests (see `is_cut_off`).

Any other result means that the server cannot serve: a refused connection, or a wrong HTTP status. A server
is kept only if it passed its last check that did not time out.

The rule does not apply in TCP mode. There, a check often selects a role, such as the primary of a database,
and a server that does not respond may have lost that role. Nor does it apply to a backend whose state
the operator's rules test, as in ``use_backend spare if { nbsrv(web) eq 0 }``: those rules are the fallback.
"""

from dataclasses import dataclass
from math import inf

from lb.policy.traffic.queues import MIN_WAITING
from lb.policy.traffic.roster import BackendRecord
from lb.policy.traffic.states import ServerRecord
from lb.policy.view import CheckState, ServerName, ServerView

MAX_UNREACHABLE_TIME = 30.0
"""Seconds after which a quick 503 is better than further attempts. The Lua script has the same number."""
EPISODE_DELAY = 0.7
"""Seconds of unusual delay from which the queues are watched, before any check has timed out."""
MIN_RESPONSES = 20
"""Servers that have sent fewer responses in an episode may be blocked by a few slow requests."""
MAX_GROWTH = 1.05
"""The factor by which the waiting requests of responding servers may grow in an episode."""
EPISODE_GAP, SHEDDING_GAP = 10.0, 120.0
"""Seconds of calm after which an episode ends, and the same if the servers have fallen behind."""


@dataclass(slots=True)
class _Episode:
    """A time in which requests queue on most servers of a backend, or its last servers are busy."""

    served_before: int
    until: float = inf
    fewest: float = inf  # waiting requests, since the servers have been responding
    is_falling_behind: bool = False

    def update(self, waiting: int, served: int, now: float) -> None:
        if served - self.served_before >= MIN_RESPONSES:
            self.fewest = min(self.fewest, waiting)
        if waiting > MAX_GROWTH * self.fewest + MIN_WAITING:
            self.is_falling_behind = True
        self.until = now + (SHEDDING_GAP if self.is_falling_behind else EPISODE_GAP)


class BusyServers:
    """Finds the busy servers in successive polls."""

    def __init__(self) -> None:
        self._episodes: dict[str, _Episode] = {}

    def to_keep_up(self, backend: BackendRecord, now: float) -> list[ServerName]:
        """Take a poll of `backend`, and return the servers to mark UP now."""
        busy = [each for each in backend.troubled if _may_recover(each, now)]
        if backend.rules.waits_if_unreachable:
            busy = [each for each in busy if each.view.check.state is CheckState.SLOW]
        are_last = bool(busy) and not any(is_substitute(each.view) for each in backend.records)
        if not are_last and not backend.excess_delay(EPISODE_DELAY):
            return []
        episode = self._update_episode(backend, now)
        if episode.is_falling_behind or not are_last or backend.rules.has_own_fallback:
            return []
        if any(each.view.is_usable for each in backend.records):
            return [each.name for each in busy if each.view.is_usable and each.view.check.is_changing]
        return [each.name for each in busy if each.view.is_down]

    def _update_episode(self, backend: BackendRecord, now: float) -> _Episode:
        waiting = sum(each.waiting for each in backend.records)
        episode = self._episodes.get(backend.name)
        if episode is None or now >= episode.until:
            episode = self._episodes[backend.name] = _Episode(backend.served)
        episode.update(waiting, backend.served, now)
        return episode


def is_cut_off(backend: BackendRecord, now: float) -> bool:
    """Return whether the requests of `backend` may soon have to wait because its hosts are silent.

    One health check is enough, so that HAProxy gets the report before the first request times out. Without a
    route to the host, attempts to connect fail at once, so the usual wait already saves more requests.
    """
    if not backend.rules.waits_if_unreachable:
        return False
    silent = (each for each in _unreachable(backend) if each.view.check.is_silent)
    return any(now < each.unreachable_since + MAX_UNREACHABLE_TIME for each in silent)


def has_given_up(backend: BackendRecord) -> bool:
    """Return whether `backend` has lost its last unreachable server, to which requests kept connecting."""
    if backend.rules.waits_if_unreachable or not _unreachable(backend):
        return False
    return not any(each.view.is_usable for each in backend.records)


def _unreachable(backend: BackendRecord) -> list[ServerRecord]:
    expected = (each for each in backend.troubled if not each.view.is_drained)
    return [each for each in expected if each.view.check.state is CheckState.UNREACHABLE]


def is_substitute(server: ServerView) -> bool:
    """Return whether `server` is known to be able to take the requests of another server."""
    return server.is_usable and server.check.state in (CheckState.PASSED, CheckState.NONE)


def _may_recover(record: ServerRecord, now: float) -> bool:
    """Return whether all that is wrong with the server is that its checks have begun to time out."""
    view = record.view
    if not view.check.has_timed_out or not view.is_http or not record.has_passed_check:
        return False
    if view.check.is_agent_down or view.is_excluded:
        return False
    return record.planned is not None and now < record.unreachable_since + MAX_UNREACHABLE_TIME
