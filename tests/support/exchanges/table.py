"""The kinds of exchanges, and their recordings for each version of HAProxy.

A script has one word for each action of `player.Player`. HAProxy's counters are read at each space, but not
at a "+". The first attempt of a request goes to the server ``a``, and a redispatch goes to ``b``.

After a change, record again with each HAProxy on the PATH: ``python -m tests.support.exchanges.player``.
"""

from functools import cache
from pathlib import Path
from typing import NamedTuple

from lb.haproxy.config.parser import WAIT_NAME

VERSIONS = ("2.6", "3.0", "3.4")
SETUPS = ("plain", "reused", "h2-client", "h2-server", "waited")
"""A "reused" client connection has had an earlier request. A "waited" request had no server at first."""
ROWS = {"a": "a", "b": "b", WAIT_NAME: "wait", "BACKEND": "web"}
COLUMNS = (
    *("scur", "stot", "wretr", "wredis", "econ", "eresp", "eint", "srv_abrt", "cli_abrt"),
    *(f"hrsp_{kind}" for kind in ("1xx", "2xx", "3xx", "4xx", "5xx", "other")),
)
SCRIPTS = {
    "page": "get 200",
    "HEAD": "head 200",
    "no content": "get 204",
    "not modified": "get 304",
    "not found": "get 404",
    "server error": "get 500",
    "hints": "get 103 200",
    "two hints": "get 103 103 200",
    "hints, server error": "get 103 500",
    "upload": "upload rest 200",
    "continued upload": "expect 100 rest 200",
    "rejected expectation": "expect 413 close+leave",
    "rejected upload, read": "upload 413 rest",
    "rejected upload, closed": "upload 413 close+keep_uploading",
    "rejected upload, reset": "upload 413 reset+keep_uploading",
    "rejected upload, reset at its end": "upload 413 reset+rest",
    "rejected upload, cancelled stream": "upload 413 cancel+keep_uploading",
    "rejected upload, client leaves": "upload 413 leave",
    "rejected continued upload": "expect 100 401 reset+keep_uploading",
    "redirected upload": "upload 302 reset+keep_uploading",
    "accepted unread upload": "upload 200 reset+keep_uploading",
    "failed unread upload": "upload 500 reset+keep_uploading",
    "close before the header": "post close",
    "reset before the header": "post reset",
    "crash in an upload": "upload reset",
    "close after continue": "expect 100 rest close",
    "reset after continue": "expect 100 reset",
    "crash after hints": "get 103 close+serve_if_retried",
    "crash after hints to a POST": "post 103 close",
    "crash in the header": "post half_header+close",
    "garbage": "post garbage",
    "timeout": "get_with_timeout+wait",
    "close in the body": "get half:200 close",
    "reset in the body": "get half:200 reset",
    "hints, close in the body": "get 103 half:200 close",
    "continue, reset in the body": "expect 100 rest half:200 reset",
    "cancelled stream": "post cancel",
    "cancelled stream in the body": "get half:200 cancel",
    "crash in an error page": "get half:500 close",
    "crash in a 404 page": "get half:404 close",
    "empty, other server": "get close 200",
    "empty, same server": "alone+get close 200",
    "always empty": "alone+get close_all",
    "refused, other server": "refuse+get 200",
    "always refused": "alone+refuse+get+wait",
    "download": "get half:200 finish",
    "download, client leaves": "get half:200 leave+keep_sending",
    "events": "get events finish",
    "events, client leaves": "get events leave+keep_sending",
    "events, crash": "get events close",
    "WebSocket, server closes": "upgrade 101 close+wait+leave",
    "WebSocket, server resets": "upgrade 101 reset+wait+leave",
    "WebSocket, client leaves": "upgrade 101 leave+close",
    "client gives up": "get leave 204",
    "client gives up after hints": "get 103 leave 204",
    "client gives up an upload": "upload leave",
    "client gives up after continue": "expect 100 leave",
}

Increases = dict[str, int]
"""By row and column of ``show stat``, such as ``a.stot``."""


class Exchange(NamedTuple):
    setup: str
    name: str
    result: str  # the status of a complete response, or "truncated", "closed", "left" or "abandoned"
    steps: tuple[Increases, ...]

    def __str__(self) -> str:
        steps = (" ".join(f"{cell}={count}" for cell, count in step.items()) or "-" for step in self.steps)
        return " | ".join((self.setup, self.name, self.result, *steps))


def names_in(setup: str) -> list[str]:
    return [name for name in SCRIPTS if setup in _setups_of(name)]


def _setups_of(name: str) -> set[str]:
    if name in ("always refused", "timeout"):  # they take time
        return {"plain"}
    if "cancelled stream" in name:
        return {"h2-server"}
    if "WebSocket" in name:
        return {"plain", "reused", "waited"}
    if name == "crash after hints":  # HAProxy 2.6 would send the hints to the next server as a request
        return set(SETUPS) - {"h2-server"}
    return set(SETUPS)


def path_of(version: str) -> Path:
    return Path(__file__).with_name(f"haproxy-{version}.txt")


@cache
def recording(version: str) -> list[Exchange]:
    rows = (line.split(" | ") for line in path_of(version).read_text().splitlines())
    return [Exchange(*row[:3], tuple(map(_increases, row[3:]))) for row in rows]


def _increases(text: str) -> Increases:
    pairs = (word.split("=") for word in text.split() if word != "-")
    return {cell: int(count) for cell, count in pairs}
