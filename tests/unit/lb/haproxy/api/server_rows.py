"""Builds the rows of ``show servers state``, and a worker's table from them."""

from lb.haproxy.api.server_table import ServerTable, _parse_backends


def row(name: str, host: str, port: int, admin: int = 0) -> str:
    return f"3 web 7 {name} {host} 2 {admin} 100 100 5 6 3 4 6 0 0 1 - {port} - 0 0 - - 0"


def worker(*rows: str) -> ServerTable:
    return ServerTable("Pid: 1", _parse_backends(["".join(f"{each}\n" for each in rows)], {}), None)
