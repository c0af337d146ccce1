"""The lines for the setting `wait_for_server`, which holds requests while their backend has no server.

HAProxy has no rule that waits for a server, so the lines load a Lua script. HAProxy reads a copy next to
haproxy.cfg. That copy works without gossip-lb, and in a container that shares only this directory.
"""

import re
from pathlib import Path

from lb.haproxy.config.proxy import Proxy

SCRIPT = Path(__file__).with_suffix(".lua")
COPY_NAME = ".lb.wait.lua"
ACTION = "lua.gossip_wait_for_server"
_LOAD_LINE = re.compile(rb"(?m)^[ \t]*lua-load '[^'\n]*/%s'$" % re.escape(COPY_NAME.encode()))


def global_lines(directory: str) -> tuple[str, ...]:
    """Return the lines that load the script from `directory`, the directory of haproxy.cfg."""
    return (
        ".if !feature(LUA)",
        '.alert "wait_for_server needs an HAProxy with Lua: install such a build, or remove the setting"',
        ".endif",
        _load_line(Path(directory, COPY_NAME)),
    )


def wait_rule(seconds: float) -> str:
    """Return the rule of a backend whose requests wait for up to `seconds`."""
    return f"http-request {ACTION} {round(seconds * 1000)} if {{ nbsrv eq 0 }}"


def waits_for_server(proxy: Proxy) -> bool:
    """Return whether the requests of `proxy` wait while it has no server."""
    return proxy.find("http-request", ACTION) is not None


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
