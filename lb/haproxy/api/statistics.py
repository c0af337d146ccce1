"""Parses the columns of ``show stat`` that gossip-lb uses."""

from __future__ import annotations

import csv
from typing import TYPE_CHECKING

from msgspec import Struct

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import ServerName
from lb.policy.health import Health

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lb.haproxy.api.command_socket import CommandSocket

COMMAND = "show stat -1 6 -1"
"""Requests the rows of all backends and all servers."""
_BACKEND_TYPE = "1"
_OPTIONAL_COLUMNS = (
    "lastchg", "qcur", "check_status", "last_chk", "addr", "weight", "bck", "throttle", "cookie",
    "hrsp_5xx",
)  # fmt: skip
FULL_THROTTLE = 100
FIRST_CHECK = "INI"
"""The check status of a server whose first health check has not finished."""
_NO_CHECK_RESULT = ("", FIRST_CHECK)
"""The check statuses that mean that no health check has finished yet."""
RESPONSE_COLUMNS = tuple(f"hrsp_{kind}" for kind in ("1xx", "2xx", "3xx", "4xx", "5xx", "other"))


class ServerStatistics(Struct, frozen=True):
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
    return parse(await socket.ask(COMMAND))


def parse(table: str) -> Mapping[ServerName, ServerStatistics]:
    """Parse the response to ``show stat``.

    Raises:
        HAProxyError: the response is not a statistics table.
    """
    rows = csv.reader(table.removeprefix("# ").splitlines())
    index_of = {column: position for position, column in enumerate(next(rows, ()))}
    optional_columns = {column: index_of[column] for column in _OPTIONAL_COLUMNS if column in index_of}
    response_columns = [index_of[column] for column in RESPONSE_COLUMNS if column in index_of]

    def is_backend(row: list[str]) -> bool:
        return "type" in index_of and row[index_of["type"]] == _BACKEND_TYPE

    def parse_row(row: list[str], backend_weight: int) -> ServerStatistics:
        values = {column: row[position] for column, position in optional_columns.items()}
        response_counts = [int(row[position]) for position in response_columns if row[position]]
        weight, is_backup = int(values.get("weight") or 1), values.get("bck") == "1"
        return ServerStatistics(
            row[index_of["status"]],
            int(row[index_of["scur"]]),
            int(values.get("lastchg") or 0),
            int(values.get("qcur") or 0),
            sum(response_counts) if response_counts else None,
            values.get("check_status", "").removeprefix("* "),  # "* " marks a check in progress
            values.get("last_chk", ""),
            values.get("addr", ""),
            weight,
            is_backup,
            int(values.get("throttle") or FULL_THROTTLE),
            bool(values.get("cookie")),
            is_backup and backend_weight > weight,  # the only sign of ``option allbackups``
            int(values.get("hrsp_5xx") or 0),
            values.get("check_status", "").startswith("* "),
        )

    try:
        data_rows = [row for row in rows if row]
        weights = {
            row[index_of["pxname"]]: int(row[index_of["weight"]] or 0) for row in data_rows if is_backend(row)
        }
        servers = {
            ServerName(row[index_of["pxname"]], row[index_of["svname"]]): row
            for row in data_rows
            if not is_backend(row)
        }
        return {name: parse_row(row, weights.get(name.backend, 0)) for name, row in servers.items()}
    except (LookupError, ValueError):
        raise HAProxyError(f"haproxy's response to 'show stat' is not a table: {table[:80]!r}") from None
