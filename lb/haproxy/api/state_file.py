"""The file through which a new worker takes over what only its predecessor knows. Pure.

That is what commands have set, and which servers are down. All else is the word of the new configuration. A
full table would replace it by the port of a server that moved (HAProxy issues 1412, 2103, 2506), its former
use of TLS, the port of its checks, or a weight that commands have changed. And a server that was down for a
reason that its owner has removed might stay so, as nobody checks it.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise

from lb.haproxy.api.servers_state import (
    DRAINED_BY_COMMAND,
    MAINTENANCE_BY_COMMAND,
    STATE_VERSION,
    AdminState,
    ServerRow,
    parse_servers,
)
from lb.haproxy.config.parser import (
    DEFAULT_WEIGHT,
    WITH_SERVERS,
    ServerAddress,
    ServerName,
    configured_servers,
    sections,
    unquoted,
)

EMPTY_STATE = f"{STATE_VERSION}\n".encode()
COLUMNS = (
    *("be_id", "be_name", "srv_id", "srv_name", "srv_addr", "srv_op_state", "srv_admin_state", "srv_uweight"),
    *(
        "srv_iweight",
        "srv_time_since_last_change",
        "srv_check_status",
        "srv_check_result",
        "srv_check_health",
    ),
    *("srv_check_state", "srv_agent_state", "bk_f_forced_id", "srv_f_forced_id", "srv_fqdn", "srv_port"),
    "srvrecord",
)
"""Those that HAProxy needs; it applies the later ones over the new configuration."""
_UNCHECKED = {"srv_op_state": "2", "srv_check_status": "1", "srv_check_result": "0"}
"""Running, and not checked yet. With status 0, as without a check, HAProxy would ignore its checks."""


class _Said:
    """What a file says about its servers."""

    __slots__ = ("_defaults", "_servers", "_shared")

    def __init__(self, content: bytes) -> None:
        self._servers: dict[ServerName, tuple[str, ...]] = {}
        self._shared: dict[str, list[tuple[str, ...]]] = {}  # the other lines of each backend
        self._defaults: list[tuple[str, ...]] = []
        for section in sections(content):
            others = [] if section.keyword in WITH_SERVERS else self._defaults
            for line in section.lines:
                if section.keyword in WITH_SERVERS and line.words[0] == "server" and len(line.words) > 2:
                    self._servers[ServerName(section.name, unquoted(line.words[1]))] = line.words[2:]
                elif section.keyword in (*WITH_SERVERS, "defaults"):
                    others.append(line.words)
            if section.keyword in WITH_SERVERS:
                self._shared[section.name] = others

    def weight(self, name: ServerName) -> str | None:
        """Return the weight in the server's line."""
        words = self._servers.get(name, ())
        return next((value for word, value in pairwise(words) if word == "weight"), None)

    def about(self, name: ServerName) -> Iterator[object]:
        """Yield all that may decide whether the server is up; its weight does not."""
        yield self._defaults
        seen: set[ServerName] = set()
        following: ServerName | None = name
        while following is not None and following not in seen:
            seen.add(following)
            words = self._servers.get(following, ())
            at = words.index("weight") if "weight" in words else len(words)
            yield self._shared.get(following.backend)
            yield (*words[:at], *words[at + 2 :])
            tracked = next((value for word, value in pairwise(words) if word == "track"), "")
            backend, _, server = tracked.rpartition("/")
            following = ServerName(backend or following.backend, server) if tracked else None


def make_state(table: str, content: bytes, before: bytes | None) -> bytes:
    """Return the state file for a worker that will read `content`; `before` was in force until now.

    `table` is the old worker's answer to ``show servers state``. What it says about a server with another
    address is left out. If `before` is not known, all servers begin as running.

    Raises:
        HAProxyError: `table` is not that answer.
    """
    wanted = set(configured_servers(content))
    old, new = (None if before is None else _Said(before)), _Said(content)
    lines: list[str] = []
    for row in parse_servers(table):
        name = row.place.name
        is_named = ServerAddress(name, None, row.place.port) in wanted  # HAProxy looks its address up
        if not row.is_unresolved and (is_named or row.place in wanted):
            fields = _fields(table, row) | {"srv_fqdn": "-"} | ({"srv_addr": "-"} if is_named else {})
            if old is None or row.is_in_maintenance or list(old.about(name)) != list(new.about(name)):
                fields |= _UNCHECKED
            if old is not None:
                fields |= _weights(old.weight(name), new.weight(name))
            lines.append(_line(fields))
    return "\n".join((STATE_VERSION, f"# {' '.join(COLUMNS)}", *lines, "")).encode()


def _weights(old: str | None, new: str | None) -> dict[str, str]:
    """Return the fields that keep a person's weight, unless the file has another one than before.

    HAProxy takes the old worker's weight if that one was started with the same as the new one. But commands
    may have brought other weights from the file since then.
    """
    if old != new:
        return {"srv_uweight": "1", "srv_iweight": "1"}  # equal ones change nothing
    return {} if new is None else {"srv_iweight": new}


def absent_lines(
    table: str, servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]
) -> dict[ServerName, str]:
    """Return lines of the state file that give servers their `states` although `table` does not have them.

    Without one, a new server gets requests until somebody commands otherwise.
    """
    present = {row.place.name for row in parse_servers(table)}
    lines: dict[ServerName, str] = {}
    for place in servers:
        state = states.get(place.name, AdminState.READY)
        if place.host is None or place.name in present or state is AdminState.READY:
            continue
        bits = DRAINED_BY_COMMAND if state is AdminState.DRAIN else MAINTENANCE_BY_COMMAND
        weight = str(DEFAULT_WEIGHT)
        lines[place.name] = _line(
            {
                **{"be_name": place.name.backend, "srv_name": place.name.server},
                **{"srv_addr": place.host, "srv_port": str(place.port), **_UNCHECKED},
                **{"srv_admin_state": str(bits), "srv_uweight": weight, "srv_iweight": weight},
                **{"be_id": "1", "srv_id": "1", "srv_fqdn": "-", "srvrecord": "-"},  # names decide
            }
        )
    return lines


def _fields(table: str, row: ServerRow) -> dict[str, str]:
    columns = table.strip().split("\n", 2)[1][2:].split(" ")
    return dict(zip(columns, row.line.split(" "), strict=False))


def _line(fields: Mapping[str, str]) -> str:
    return " ".join(fields.get(column, "0") for column in COLUMNS)
