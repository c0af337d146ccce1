"""How haproxy.cfg loads script.lua, and the names and conditions that the rules share with that script.

HAProxy has no rule that waits for a server, so it loads a copy of the script from the directory of
haproxy.cfg. That copy works without gossip-lb, and in a container that shares only this directory.
"""

import re
from collections.abc import Container
from pathlib import Path

from lb.haproxy.config.parser import WAIT_NAME

SCRIPT = Path(__file__).with_suffix(".lua")
COPY_NAME = ".lb.wait.lua"
BACKEND_ACTION = "lua.gossip_wait_for_server"
LIMITS_ACTION = "set-var(txn.lb_frontends)"
WILL_WAIT_ACTION = "set-var(txn.lb_will_wait)"
LISTENER_SLOTS = 1_000_000_000
"""The backup server's ``maxconn``. It shows in ``be_conn_free`` exactly if the backend has no other server.

HAProxy has no fetch that tells a backup server in use from an active server.
"""
HAS_NO_SERVER = f"{{ nbsrv le 1 }} {{ be_conn_free gt {LISTENER_SLOTS // 2} }}"
NO_SERVER_DRAINS = f"{{ connslots 0:{LISTENER_SLOTS + 1} }}"  # the backup server's maxconn plus its maxqueue
HAS_WAITED = f"{{ srv_name -m str {WAIT_NAME} }}"  # a first pass, with the response from the listener
NO_SERVER_RULE = "http-request return status 503 default-errorfiles if { var(txn.lb_no_server) -m found }"
"""Ends a request that has waited in the listener in vain."""
NOT_STICKY_ACL = "lb.not_sticky"
_CONVERSION_KEYWORD = "tune.lua.bool-sample-conversion"
_CONVERSION = (
    "# This is HAProxy's default. Unless it is stated, HAProxy warns about every script.",
    ".if version_atleast(3.1.1)",
    f"{_CONVERSION_KEYWORD} pre-3.1-bug",
    ".endif",
)
_LOAD_LINE = re.compile(rb"(?m)^[ \t]*lua-load '[^'\n]*/%s'$" % re.escape(COPY_NAME.encode()))


def has_just_rejected(backend: str) -> str:
    """Return the condition that the script has found `backend` at a limit of waiting in the last 100 ms."""
    escaped = re.sub("[^A-Za-z0-9]", lambda found: f"_{ord(found[0]):x}", backend)  # as in the script
    return f"{{ date(0,ms),sub(proc.lb_rejected_{escaped}) 0:100 }}"


def global_lines(directory: str, keywords: Container[str]) -> tuple[str, ...]:
    """Return the lines that load the script from `directory`. The operator's lines start with `keywords`."""
    has_conversion = _CONVERSION_KEYWORD in keywords
    return (
        "# wait_for_server: a Lua script holds requests while their backend has no server.",
        ".if !feature(LUA)",
        '.alert "wait_for_server needs an HAProxy with Lua: install such a build, or remove the setting"',
        ".endif",
        *(() if has_conversion else _CONVERSION),
        _load_line(Path(directory, COPY_NAME)),
    )


def loads_script(content: bytes) -> bool:
    """Return whether the configuration `content` needs the copy of the script."""
    return COPY_NAME.encode() in content


def with_installed_script(content: bytes) -> bytes:
    """Return `content` for a validation that must not write the copy of the script."""
    return (
        _LOAD_LINE.sub(lambda _: _load_line(SCRIPT).encode(), content) if loads_script(content) else content
    )


def _load_line(path: Path) -> str:
    return f"lua-load '{path}'"
