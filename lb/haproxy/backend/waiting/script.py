"""How haproxy.cfg loads script.lua, and the names and conditions that the rules share with that script.

HAProxy has no rule that waits for a server, so it loads a copy of the script from the directory of
haproxy.cfg. That copy works without gossip-lb, and in a container that shares only this directory.

The script's action `wait_in_listener` reads two values from a request:

    ID,SERVER                    The header X-Gossip-Wait, from a pass that found no server. That pass tracks
                                 ID in a stick table until its client leaves. SERVER is from a sticky cookie.
    lb:wait:DEADLINE:PASSES[!]   The PROXY header's ID, if the request returns to the listener. The script has
                                 stored it in ``lb_wait``. DEADLINE is the wall clock in ms, which workers
                                 share. PASSES counts the arrivals. With "!", no later pass may retry.

It then tests `is_tracked` before and after the wait. The request gets a 503 unless ``lb_no_server`` is unset:

    request                          before      after       result
    has found no server              tracked     tracked     a second pass, if `wait` returns true
    the same, but its client leaves  tracked     untracked   503
    has tried a server               no ID       -           a second pass at once, which adds an ID
    comes from an old worker         unknown ID  -           a second pass at once, which adds a new ID

`wait` returns true if a server is usable. It also returns true if `is_over` does: this worker has become old,
or the client has left. Only the second test of `is_tracked` tells that last case from the others.

Other details of the script:

- `sleep` yields twice. ``coroutine.yield`` sleeps, so no line may come between it and the two calls above it,
  which set and protect the wake time. HAProxy also wakes a request that it is aborting. So after an early
  wake, ``core.yield`` tests for that case: ``cpu_calls`` then stays the same. The duration may change, but
  not to 0. Test any other change with each supported version of HAProxy.
- `is_old_worker` converts a boolean to text, because Lua gets either 1 or true (see `_CONVERSION`).
- The last argument of `may_wait` and `is_below_limits` is the number of connections per waiting request: 2
  with the listener, and otherwise 1. The last argument of ``register_action`` counts the action's arguments.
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
"""The backup server's ``maxconn``. No fetch says that a backup server is in use, but this number shows it:

    real servers     nbsrv       be_conn_free             connslots
    some are UP      1 or more   their free connections   (not tested)
    only draining    1           about LISTENER_SLOTS     theirs plus the backup server's
    none             1           about LISTENER_SLOTS     the backup server's: at most its maxconn + maxqueue

A fetch gives -1 if it counts a server without a limit.
"""
CUT_OFF_SLOTS = LISTENER_SLOTS - 1
"""The ``maxconn`` with which gossip-lb tells the script that the servers are unreachable.

The script cannot read their health checks itself: in HAProxy 2.6, it misses servers added at runtime.
"""
GIVEN_UP_SLOTS = LISTENER_SLOTS - 2
"""The same for a backend whose requests keep connecting to those servers. It ends the default wait."""
NO_USABLE_SERVER = f"{{ nbsrv le 1 }} {{ be_conn_free gt {LISTENER_SLOTS // 2} }}"  # the last two rows
NO_SERVER_DRAINS = f"connslots 0:{LISTENER_SLOTS + 1}"  # the last row; without braces, to fit an ``acl`` line
WILL_WAIT = "{ var(txn.lb_will_wait) -m found }"  # a first pass that has found no usable server
HAS_WAITED = f"{{ srv_name -m str {WAIT_NAME} }}"  # a first pass, with the response from the listener
SECOND_PASS = f"{{ fe_name -m str {WAIT_NAME} }}"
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
_RULE_LIMIT_KEYWORD = "tune.max-rules-at-once"
_RULE_LIMIT = (
    "# HAProxy pauses a request after 50 rules. In the waiting listener, that pause can crash it.",
    ".if version_atleast(3.2)",
    f"{_RULE_LIMIT_KEYWORD} 1000000",
    ".endif",
)
_LOAD_LINE = re.compile(rb"(?m)^[ \t]*lua-load '[^'\n]*/%s'$" % re.escape(COPY_NAME.encode()))


def has_just_rejected(backend: str) -> str:
    """Return the condition that the script has found `backend` at a limit of waiting in the last 100 ms."""
    escaped = re.sub("[^A-Za-z0-9]", lambda found: f"_{ord(found[0]):x}", backend)  # as in the script
    return f"{{ date(0,ms),sub(proc.lb_rejected_{escaped}) 0:100 }}"


def global_lines(directory: str, keywords: Container[str]) -> tuple[str, ...]:
    """Return the lines that load the script from `directory`. The operator's lines start with `keywords`."""
    return (
        "# wait_for_server: a Lua script holds requests while their backend has no server.",
        ".if !feature(LUA)",
        '.alert "wait_for_server needs an HAProxy with Lua: install such a build, or remove the setting"',
        ".endif",
        *(() if _CONVERSION_KEYWORD in keywords else _CONVERSION),
        *(() if _RULE_LIMIT_KEYWORD in keywords else _RULE_LIMIT),
        _load_line(Path(directory, COPY_NAME)),
    )


def can_load_from(directory: str) -> bool:
    """Return whether haproxy.cfg can name a script in `directory`."""
    return "'" not in directory and directory.isprintable()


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
