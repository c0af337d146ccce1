"""Turns the response to ``show stat`` into `ServerView`s. No other module interprets HAProxy's status text.

The status alone does not say whether a server gets requests. A server with weight 0 is shown as ``UP``, and
so is a backup server that is not in use. A server in slow start does get requests: the throttle lowers its
effective weight, but never to 0.

A backend's ``hrsp_*`` columns count the responses that clients received, and a server's count those that the
server sent. No column counts exactly the attempts that have failed on a server. ``eresp`` counts some
failures twice and leaves others out, depending on the version. `lb.policy.error_rate` combines the columns.
"""

import csv
import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import chain
from operator import itemgetter

from msgspec import Struct
from msgspec.structs import replace

from gossip.agent.batches import collect_in_batches
from lb.haproxy.api.command_socket import HAProxyError
from lb.policy.health import Health
from lb.policy.view import (
    FULL_WEIGHT,
    AttemptCounters,
    BackendView,
    Check,
    CheckState,
    ServerName,
    ServerView,
    Traffic,
)

COMMAND = "show stat -1 6 -1"
"""Requests the rows of all backends and all servers."""
FIRST_CHECK = "INI"
"""The check status of a server whose first health check has not finished."""
MAX_CACHED_STATES = 256

_LINE = re.compile(".+")
_BACKEND_TYPE = "1"
_REQUIRED_COLUMNS = ("pxname", "svname", "status", "scur")
_OPTIONAL_COLUMNS = (
    "type",
    "lastchg",
    "qcur",
    "addr",
    "weight",
    "bck",
    "throttle",
    "cookie",
)
_ATTEMPT_COLUMNS = ("stot", "wretr", "wredis", "hrsp_1xx", "econ", "eresp", "srv_abrt", "cli_abrt")
_CHECK_COLUMNS = ("check_status", "check_code", "last_chk")
_RESPONSE_COLUMNS = ("hrsp_5xx", "hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_other")
_IN_PROGRESS = "* "
_CHECK_STATES = {
    "": CheckState.NONE,
    FIRST_CHECK: CheckState.PENDING,
    **dict.fromkeys(("L4OK", "L6OK", "L7OK", "L7OKC", "PROCOK"), CheckState.PASSED),
    "L4TOUT": CheckState.UNREACHABLE,
    **dict.fromkeys(("L6TOUT", "L7TOUT", "PROCTOUT"), CheckState.SLOW),
}
_CHECK_FAILURES = {
    "L7STS": "wrong HTTP status",
    "L4TOUT": "connection timed out",
    "L7TOUT": "response timed out",
}
"""Words for the check statuses that HAProxy may report without a description."""


class _Row(Struct, frozen=True, gc=False):
    """The row of a server or of a backend."""

    name: ServerName
    view: ServerView
    is_backend: bool


async def parse(table: str) -> tuple[dict[ServerName, ServerView], dict[str, BackendView]]:
    """Return the servers in `table`, and its HTTP backends. A long table does not block.

    Raises:
        HAProxyError: `table` is not a response to ``show stat``.
    """
    rows = await collect_in_batches(_parse_rows(table))
    servers = {row.name: row.view for row in rows if not row.is_backend}
    backends = {row.name.backend: row.view for row in rows if row.is_backend}
    _choose_backups(servers, backends)
    return servers, {
        name: BackendView(each.responses, each.errors, each.attempts.started - each.responses - each.requests)
        for name, each in backends.items()
        if each.responses is not None
    }


def _parse_rows(table: str) -> Iterator[_Row]:
    lines = (line[0] for line in _LINE.finditer(table))
    header, first = next(lines, ""), next(lines, None)
    if first is None:
        return
    index_of = {column: position for position, column in enumerate(header.removeprefix("# ").split(","))}
    try:
        required = itemgetter(*(index_of[column] for column in _REQUIRED_COLUMNS))
        # Each row gets an empty last cell, which stands for the columns that this HAProxy does not have.
        optional, check_cells, response_cells, attempt_cells = (
            itemgetter(*(index_of.get(column, -1) for column in columns))
            for columns in (_OPTIONAL_COLUMNS, _CHECK_COLUMNS, _RESPONSE_COLUMNS, _ATTEMPT_COLUMNS)
        )
        for cells in csv.reader(chain((first,), lines)):
            cells.append("")
            backend, server, status, sessions = required(cells)
            kind, age, queued, address, weight, backup, throttle, cookie = optional(cells)
            is_backend, has_weight = kind == _BACKEND_TYPE, weight != "0"
            traffic, health, check = _interpret(status, has_weight, *check_cells(cells))
            counts = response_cells(cells)
            view = ServerView(
                traffic,
                health,
                check,
                address=address,
                weight=int(weight or 1),
                slow_start=int(throttle or FULL_WEIGHT),
                requests=int(sessions) + int(queued or 0),
                responses=sum(map(int, filter(None, counts))) if any(counts) else None,
                errors=int(counts[0] or 0),
                attempts=_attempts(attempt_cells(cells)),
                status=status,
                unchanged_for=int(age or 0),
                is_backup=backup == "1",
                is_excluded=_is_excluded(status, has_weight),
                has_cookie=bool(cookie),
                has_upgrades=counts[1] not in ("", "0"),
            )
            yield _Row(ServerName(backend, server), view, is_backend)
    except (LookupError, ValueError, csv.Error):
        raise HAProxyError(f"haproxy's response to 'show stat' is not a table: {table[:80]!r}") from None


@lru_cache(maxsize=MAX_CACHED_STATES)  # on a large site, many servers are idle
def _attempts(cells: tuple[str, ...]) -> AttemptCounters:
    started, retries, redispatches, informational, no_connection, no_response, by_server, by_client = (
        int(cell or 0) for cell in cells
    )
    # A retry adds to one of the two columns, or to both.
    retried = max(retries, redispatches)
    return AttemptCounters(started, retried, informational, no_connection + no_response, by_server, by_client)


@lru_cache(maxsize=MAX_CACHED_STATES)  # most servers are in the same few states
def _interpret(
    status: str, has_weight: bool, check_status: str, http_status: str, description: str
) -> tuple[Traffic, Health, Check]:
    code = check_status.removeprefix(_IN_PROGRESS)
    state = _CHECK_STATES.get(code, CheckState.FAILED)
    # "No route to host" also has the status L4CON, but does not prove that the process is gone.
    if code == "L4CON" and "refused" in description.lower():  # HAProxy 3.4 writes ECONNREFUSED
        state = CheckState.REFUSED
    check = Check(
        state,
        code=code,
        is_http=code.startswith("L7"),
        http_status=int(http_status) if http_status.isdigit() else None,
        is_running=check_status.startswith(_IN_PROGRESS),
        is_changing="/" in status.partition("(")[0],  # as in "UP 1/3", but not in "MAINT (via web/a)"
        is_agent_down=status.startswith("DOWN") and "agent" in status,
    )
    if check.has_failed:
        check = replace(check, reason=description or _CHECK_FAILURES.get(code, code))
    traffic = _traffic(status, has_weight)
    return traffic, _health(traffic, check, _is_excluded(status, has_weight)), check


def _traffic(status: str, has_weight: bool) -> Traffic:
    """Return the traffic state of a server that is not a backup server."""
    if status.startswith("MAINT"):
        return Traffic.MAINTENANCE
    if status.startswith(("DRAIN", "NOLB")):
        return Traffic.DRAINED
    if not status.startswith(("UP", "no check")):
        return Traffic.DOWN
    return Traffic.ACTIVE if has_weight else Traffic.NO_WEIGHT


def _is_excluded(status: str, has_weight: bool) -> bool:
    return not has_weight or status.startswith("NOLB")


def _health(traffic: Traffic, check: Check, is_excluded: bool) -> Health:
    """Return the health for the policy. A backup server counts as serving, because it would take over."""
    has_result = check.state not in (CheckState.NONE, CheckState.PENDING)
    # A slow server may be UP only because its backend has no better one: `lb.policy.traffic.busy`.
    if traffic in (Traffic.DOWN, Traffic.MAINTENANCE) or check.state is CheckState.SLOW:
        return Health.REFUSED if check.state is CheckState.REFUSED else Health.DOWN
    if traffic.is_usable:
        if not check.exists:
            return Health.UNCHECKED
        return Health.UP if has_result else Health.UNKNOWN
    if not has_result:
        return Health.IDLE
    return Health.EXCLUDED if is_excluded else Health.DRAINED


def _choose_backups(servers: dict[ServerName, ServerView], backends: dict[str, ServerView]) -> None:
    """Set the traffic state of the usable backup servers. `servers` must be in ``show stat`` order.

    Backup servers are used only in a backend without a usable active server. HAProxy then uses the first
    usable backup server, or all of them with ``option allbackups``.
    """
    backups = {name: each for name, each in servers.items() if each.is_backup and each.is_usable}
    if not backups:
        return
    with_active = {name.backend for name, each in servers.items() if each.is_usable and not each.is_backup}
    with_backup: set[str] = set()
    for name, server in backups.items():
        # A backend that weighs more than its backup server is the only sign of ``option allbackups``.
        uses_all = backends.get(name.backend, server).weight > server.weight
        is_chosen = uses_all or name.backend not in with_backup
        is_used = is_chosen and name.backend not in with_active
        servers[name] = replace(server, traffic=Traffic.BACKUP if is_used else Traffic.STANDBY)
        with_backup.add(name.backend)
