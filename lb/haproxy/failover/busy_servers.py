"""Decides which servers stay in rotation although their health checks time out. No I/O.

A server whose workers are all busy responds to a health check no sooner than to a client. If HAProxy marked
all such servers DOWN, clients would get 503 although they only had to wait. But a hung server looks the same,
and must leave the rotation if another server can take its requests. So checks that time out may remove any
server of a backend except the last ones:

- While no server of the backend passes its check, the servers in rotation stay there. HAProxy marks a server
  DOWN after several failed checks in a row, so that count is reset after each timeout.
- If the backend has no server in rotation, its servers that are DOWN after a timeout return.

Any other result means that the server cannot serve: a refused connection, a wrong HTTP status, or a
connection that times out.
"""

from lb.policy.view import CheckState, ServerName, Servers, ServerView


def servers_to_keep_up(servers: Servers) -> list[ServerName]:
    """Return the servers to mark UP now."""
    slow = {name: each for name, each in servers.items() if _is_only_slow(each)}
    if not slow:
        return []
    with_usable = {name.backend for name, each in servers.items() if each.is_usable}
    with_healthy = {name.backend for name, each in servers.items() if is_substitute(each)}
    about_to_leave = [name for name, each in slow.items() if each.is_usable and each.check.is_changing]
    down = [name for name, each in slow.items() if each.is_down]
    return [
        *(name for name in about_to_leave if name.backend not in with_healthy),
        *(name for name in down if name.backend not in with_usable),
    ]


def is_substitute(server: ServerView) -> bool:
    """Return whether `server` is known to be able to take the requests of another server."""
    return server.is_usable and server.check.state in (CheckState.PASSED, CheckState.NONE)


def _is_only_slow(server: ServerView) -> bool:
    return server.check.state is CheckState.SLOW and not (server.check.is_agent_down or server.is_excluded)
