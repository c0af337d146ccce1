"""HAProxy's statistics of its servers: a few columns of ``show stat``."""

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
"""The rows of all backends and of all their servers."""
_BACKEND_TYPE = "1"
_OPTIONAL_COLUMNS = (
    "lastchg", "qcur", "check_status", "last_chk", "addr", "weight", "bck", "throttle", "cookie",
)  # fmt: skip
FULL_THROTTLE = 100
FIRST_CHECK = "INI"
"""The check status of a server whose first health check has not ended."""
_NO_VERDICT = ("", FIRST_CHECK)
"""Outcomes of a check that has not ended once."""
ANSWERS = tuple(f"hrsp_{kind}" for kind in ("1xx", "2xx", "3xx", "4xx", "5xx", "other"))


class ServerStatistics(Struct, frozen=True):
    """One server: HAProxy's own word for its state, such as ``UP 1/3``, and its present sessions.

    `unchanged_for` are the seconds since the server last came or went; `queued` requests wait for it.
    `answers` counts its HTTP answers since the worker started; None in TCP mode. `check` is the outcome of
    the last check, such as ``L4TOUT``, and `error` its words. `address` is as HAProxy prints it.
    """

    status: str
    sessions: int
    unchanged_for: int = 0
    queued: int = 0
    answers: int | None = None
    check: str = ""
    error: str = ""
    address: str = ""
    weight: int = 1  # effective: after commands, agent checks and slow start
    is_backup: bool = False
    throttle: int = FULL_THROTTLE  # percent of its weight that slow start allows
    has_cookie: bool = False  # clients with its persistence cookie reach it even while it is drained
    shares_load: bool = False  # a backup server whose backend has more weight in use than its own

    @property
    def is_up(self) -> bool:
        """Whether its state and weight let HAProxy choose it, apart from the rule for backup servers."""
        return self.weight > 0 and self.status.startswith(("UP", "no check"))

    @property
    def is_excluded(self) -> bool:
        """Whether it would get no requests even in the state ``ready``."""
        return self.weight == 0 or self.status.startswith("NOLB")

    @property
    def is_down(self) -> bool:
        """Whether HAProxy's checks say so."""
        return self.status.startswith("DOWN")

    @property
    def health(self) -> Health:
        """The server's health for the policy.

        A healthy server that HAProxy cannot choose counts as drained. A backup server counts as serving,
        because it takes over as soon as the active servers are drained.
        """
        if self.status.startswith(("UP", "no check", "DRAIN", "NOLB")):
            is_known = self.check not in _NO_VERDICT
            if not self.is_up:
                return Health.DRAINED if is_known else Health.IDLE
            if self.status.startswith("no check"):
                return Health.UNCHECKED
            return Health.UP if is_known else Health.UNKNOWN
        # "No route to host" has the same status, and says nothing about the process.
        return Health.REFUSED if self.check == "L4CON" and "refused" in self.error else Health.DOWN

    @property
    def is_unreachable(self) -> bool:
        """Whether it is down because a check had no answer at all, not even a refusal."""
        return self.is_down and self.check.endswith("TOUT")


async def ask(socket: CommandSocket) -> Mapping[ServerName, ServerStatistics]:
    """Return the statistics of all servers.

    Raises:
        HAProxyError: the worker does not answer, or not with a table.
    """
    return parse(await socket.ask(COMMAND))


def parse(table: str) -> Mapping[ServerName, ServerStatistics]:
    """Read the answer to ``show stat``.

    Raises:
        HAProxyError: it is not that table.
    """
    rows = csv.reader(table.removeprefix("# ").splitlines())
    at = {column: position for position, column in enumerate(next(rows, ()))}
    wanted = {column: at[column] for column in _OPTIONAL_COLUMNS if column in at}
    counted = [at[column] for column in ANSWERS if column in at]

    def is_backend(row: list[str]) -> bool:
        return "type" in at and row[at["type"]] == _BACKEND_TYPE

    def read(row: list[str], backend_weight: int) -> ServerStatistics:
        known = {column: row[position] for column, position in wanted.items()}
        answers = [int(row[position]) for position in counted if row[position]]
        weight, is_backup = int(known.get("weight") or 1), known.get("bck") == "1"
        return ServerStatistics(
            row[at["status"]],
            int(row[at["scur"]]),
            int(known.get("lastchg") or 0),
            int(known.get("qcur") or 0),
            sum(answers) if answers else None,
            known.get("check_status", "").removeprefix("* "),  # the next check is under way
            known.get("last_chk", ""),
            known.get("addr", ""),
            weight,
            is_backup,
            int(known.get("throttle") or FULL_THROTTLE),
            bool(known.get("cookie")),
            is_backup and backend_weight > weight,  # the only trace of ``option allbackups``
        )

    try:
        filled = [row for row in rows if row]
        weights = {row[at["pxname"]]: int(row[at["weight"]] or 0) for row in filled if is_backend(row)}
        servers = {
            ServerName(row[at["pxname"]], row[at["svname"]]): row for row in filled if not is_backend(row)
        }
        return {name: read(row, weights.get(name.backend, 0)) for name, row in servers.items()}
    except (LookupError, ValueError):
        raise HAProxyError(f"haproxy's answer to 'show stat' is not a table: {table[:80]!r}") from None
