"""Parses the response to ``show servers state``. No I/O."""

import re
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import WAIT_NAME, ServerAddress, canonical_host
from lb.policy.view import ServerName

STATE_VERSION = "1"
COLUMNS = (
    "be_id", "be_name", "srv_id", "srv_name", "srv_addr", "srv_op_state", "srv_admin_state", "srv_uweight",
    "srv_iweight", "srv_time_since_last_change", "srv_check_status", "srv_check_result", "srv_check_health",
    "srv_check_state", "srv_agent_state", "bk_f_forced_id", "srv_f_forced_id", "srv_fqdn", "srv_port",
    "srvrecord",
)  # fmt: skip
"""The columns that a state file requires. The later, optional columns would override the configuration."""
_NUMERIC_COLUMNS = (
    "srv_op_state", "srv_admin_state", "srv_uweight", "srv_check_health", "srv_check_state", "srv_port",
)  # fmt: skip
_NUMBER = re.compile("[0-9]{1,10}")
_STOPPED = 0  # SRV_ST_STOPPED
_CHECK_CONFIGURED = 0x02  # CHK_ST_CONFIGURED
DRAINED_BY_COMMAND = 0x08  # SRV_ADMF_FDRAIN
MAINTENANCE_BY_COMMAND = 0x01  # SRV_ADMF_FMAINT
_TRACKED = 0x02  # SRV_ADMF_IMAINT
_DISABLED = 0x04  # SRV_ADMF_CMAINT, which remains after a command has enabled the server
_UNRESOLVED = 0x20  # SRV_ADMF_RMAINT
_MAINTENANCE = MAINTENANCE_BY_COMMAND | _TRACKED | _UNRESOLVED  # SRV_ADMF_MAINT

Fields = Mapping[str, str]
"""One server's line, by `COLUMNS`."""


class AdminState(StrEnum):
    """The states that ``set server … state`` accepts."""

    READY = "ready"
    DRAIN = "drain"
    MAINT = "maint"


def admin_state(bits: int) -> AdminState | None:
    """Return the admin state for the ``srv_admin_state`` `bits`, or None if haproxy.cfg says ``disabled``."""
    if bits & MAINTENANCE_BY_COMMAND:
        return None if bits & _DISABLED else AdminState.MAINT
    return AdminState.DRAIN if bits & DRAINED_BY_COMMAND else AdminState.READY


def parse_table(table: str) -> dict[ServerAddress, Fields]:
    """Parse the response to ``show servers state``.

    Raises:
        HAProxyError: the response is not a server state table in format version 1.
    """
    lines = table.strip().splitlines()
    if len(lines) < 2 or lines[0] != STATE_VERSION or not lines[1].startswith("# "):
        raise HAProxyError(f"haproxy's response to 'show servers state' is not a table: {table[:80]!r}")
    return dict(parse_rows(line for line in lines[2:] if line.strip()))


def parse_rows(lines: Iterable[str]) -> Iterator[tuple[ServerAddress, Fields]]:
    """Parse lines of ``show servers state``, except those of the backup servers for waiting requests.

    Raises:
        HAProxyError: a line is invalid.
    """
    for line in lines:
        fields = dict(zip(COLUMNS, line.split(" "), strict=False))  # format version 1 fixes the positions
        if not all(_NUMBER.fullmatch(fields.get(column, "")) for column in _NUMERIC_COLUMNS):
            raise HAProxyError(f"haproxy's server state table has an invalid line: {line!r}")
        name = ServerName(fields["be_name"], fields["srv_name"])
        if name.server != WAIT_NAME:
            yield ServerAddress(name, canonical_host(fields["srv_addr"]), int(fields["srv_port"])), fields


def has_check(fields: Fields) -> bool:
    """Return whether the server has a health check."""
    return bool(int(fields["srv_check_state"]) & _CHECK_CONFIGURED)


def is_serving(fields: Fields) -> bool:
    """Return whether the server is running, and is neither drained nor in maintenance."""
    is_withheld = int(fields["srv_admin_state"]) & (DRAINED_BY_COMMAND | _MAINTENANCE)
    return int(fields["srv_op_state"]) != _STOPPED and not is_withheld


def is_unresolved(fields: Fields) -> bool:
    """Return whether the server is stopped because its host name did not resolve."""
    return bool(int(fields["srv_admin_state"]) & _UNRESOLVED)


def is_in_maintenance(fields: Fields) -> bool:
    """Return whether the server receives no traffic at all, for any reason other than its health checks."""
    return bool(int(fields["srv_admin_state"]) & _MAINTENANCE)
