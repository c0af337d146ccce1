"""Builds views from the columns of ``show stat``."""

import trio

from lb.haproxy.api import show_stat
from lb.policy.view import ServerName, Servers

Row = dict[str, object]
COLUMNS = [
    "pxname",
    "svname",
    "status",
    "scur",
    "qcur",
    "check_status",
    "check_code",
    "last_chk",
    "weight",
    "bck",
    "throttle",
    "addr",
    "rtime",
]


def servers(*rows: Row, earlier: Servers | None = None) -> Servers:
    """Return the servers a, b, c and so on of the backend ``web``. A row may name another ``pxname``."""
    named = (
        {"pxname": "web", "svname": name, "scur": 0} | row for name, row in zip("abcdef", rows, strict=False)
    )
    lines = [",".join(str(row.get(column, "")) for column in COLUMNS) for row in named]
    return trio.run(show_stat.parse, "\n".join((f"# {','.join(COLUMNS)}", *lines)), earlier)[0]


def row(status: str, check: str = "", **more: object) -> Row:
    return {"status": status, "check_status": check, **more}


A, B, C = (ServerName("web", name) for name in "abc")
