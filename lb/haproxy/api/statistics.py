"""Parses the columns of ``show stat`` that gossip-lb uses."""

from __future__ import annotations

import csv
import re
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from gossip.agent.batches import collect_in_batches
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import ServerName
from lb.policy.health import Health

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from lb.haproxy.api.command_socket import CommandSocket

COMMAND = "show stat -1 6 -1"
"""Requests the rows of all backends and all servers."""
_LINE = re.compile(".+")
_BACKEND_TYPE = "1"
_REQUIRED_COLUMNS = ("pxname", "svname", "status", "scur")
_OPTIONAL_COLUMNS = (
    "type", "lastchg", "qcur", "check_status", "last_chk", "addr", "weight", "bck", "throttle", "cookie",
    "hrsp_5xx",
)  # fmt: skip
FULL_THROTTLE = 100
FIRST_CHECK = "INI"
"""The check status of a server whose first health check has not finished."""
_NO_CHECK_RESULT = ("", FIRST_CHECK)
"""The check statuses that mean that no health check has finished yet."""
RESPONSE_COLUMNS = tuple(f"hrsp_{kind}" for kind in ("1xx", "2xx", "3xx", "4xx", "5xx", "other"))


class ServerStatistics(Struct, frozen=True, gc=False):
    """One server's row of ``show stat``.

    - `status` is HAProxy's status text, such as ``UP 1/3``.
    - `sessions` is the number of current sessions, and `queued` is the number of queued requests.
    - `unchanged_for` is the number of seconds since the server last went UP or DOWN.
    - `responses` counts the server's HTTP responses since the worker started. It is None in TCP mode.
    - `check` is the status of the last health check, such as ``L4TOUT``, and `error` is its description.
    - `address` is the server's address, formatted by HAProxy.
    """

    status: str
    sessions: int
    unchanged_for: int = 0
    queued: int = 0
    responses: int | None = None
    check: str = ""
    error: str = ""
    address: str = ""
    weight: int = 1  # the effective weight, after commands, agent checks and slow start
    is_backup: bool = False
    throttle: int = FULL_THROTTLE  # percent of its weight that slow start allows
    has_cookie: bool = False  # clients with its persistence cookie reach it even while it is drained
    shares_load: bool = False  # whether this is a backup server and its backend uses other servers too
    errors: int = 0  # the 5xx among `responses`
    is_checking: bool = False  # whether a health check is in progress

    @property
    def is_up(self) -> bool:
        """Whether the status and weight allow HAProxy to choose the server, ignoring ``backup``."""
        return self.weight > 0 and self.status.startswith(("UP", "no check"))

    @property
    def is_excluded(self) -> bool:
        """Whether the server would receive no requests even in the admin state ``ready``."""
        return self.weight == 0 or self.status.startswith("NOLB")

    @property
    def is_down(self) -> bool:
        """Whether HAProxy's health checks have marked the server DOWN."""
        return self.status.startswith("DOWN")

    @property
    def health(self) -> Health:
        """The server's health for the policy.

        A healthy server that HAProxy cannot choose counts as drained. A backup server counts as serving,
        because it takes over as soon as the active servers are drained.
        """
        if self.status.startswith(("UP", "no check", "DRAIN", "NOLB")):
            has_check_result = self.check not in _NO_CHECK_RESULT
            if not self.is_up:
                return Health.DRAINED if has_check_result else Health.IDLE
            if self.status.startswith("no check"):
                return Health.UNCHECKED
            return Health.UP if has_check_result else Health.UNKNOWN
        # "No route to host" also has the status L4CON, but does not prove that the process is gone.
        return Health.REFUSED if self.check == "L4CON" and "refused" in self.error else Health.DOWN

    @property
    def is_unreachable(self) -> bool:
        """Whether the server is DOWN because a check timed out, rather than being refused or failing."""
        return self.is_down and self.check.endswith("TOUT")


async def ask(socket: CommandSocket) -> Mapping[ServerName, ServerStatistics]:
    """Query the worker at `socket` and return the statistics of all servers.

    Raises:
        HAProxyError: the worker does not respond, or the response is invalid.
    """
    return await parse_in_batches(await socket.ask(COMMAND))


async def parse_in_batches(table: str) -> Mapping[ServerName, ServerStatistics]:
    """Parse the response to ``show stat``, without blocking the event loop for a long table.

    Raises:
        HAProxyError: the response is not a statistics table.
    """
    return _servers(await collect_in_batches(_parse_rows(table)))


class _Row(Struct, frozen=True, gc=False):
    """The row of a server or of a backend."""

    name: ServerName
    statistics: ServerStatistics
    is_backend: bool


def _parse_rows(table: str) -> Iterator[_Row]:
    lines = (line[0] for line in _LINE.finditer(table))
    header, first = next(lines, ""), next(lines, None)
    if first is None:
        return
    index_of = {column: position for position, column in enumerate(header.removeprefix("# ").split(","))}
    try:
        required = itemgetter(*(index_of[column] for column in _REQUIRED_COLUMNS))
        # Each row gets an empty last cell, which stands for the columns that this HAProxy does not have.
        optional = itemgetter(*(index_of.get(column, -1) for column in _OPTIONAL_COLUMNS))
        responses = itemgetter(*(index_of.get(column, -1) for column in RESPONSE_COLUMNS))
        for cells in csv.reader(chain((first,), lines)):
            cells.append("")
            backend, server, status, sessions = required(cells)
            kind, age, queued, check, error, address, weight, bck, throttle, cookie, errors = optional(cells)
            counts = [int(count) for count in responses(cells) if count]
            statistics = ServerStatistics(
                status,
                int(sessions),
                unchanged_for=int(age or 0),
                queued=int(queued or 0),
                responses=sum(counts) if counts else None,
                check=check.removeprefix("* "),  # "* " marks a check in progress
                error=error,
                address=address,
                weight=int(weight or 1),
                is_backup=bck == "1",
                throttle=int(throttle or FULL_THROTTLE),
                has_cookie=bool(cookie),
                errors=int(errors or 0),
                is_checking=check.startswith("* "),
            )
            yield _Row(ServerName(backend, server), statistics, kind == _BACKEND_TYPE)
    except (LookupError, ValueError, csv.Error):
        raise HAProxyError(f"haproxy's response to 'show stat' is not a table: {table[:80]!r}") from None


def _servers(rows: Iterable[_Row]) -> Mapping[ServerName, ServerStatistics]:
    servers, backend_weights = {}, {}
    for row in rows:
        if row.is_backend:
            backend_weights[row.name.backend] = row.statistics.weight
        else:
            servers[row.name] = row.statistics
    for name, server in servers.items():
        # A backend that weighs more than its backup server is the only sign of ``option allbackups``.
        if server.is_backup and backend_weights.get(name.backend, 0) > server.weight:
            servers[name] = replace(server, shares_load=True)
    return servers
