"""Decides which servers stay in rotation although their health checks time out. No I/O.

A server whose workers are all busy responds to a health check no sooner than to a client. If HAProxy marked
all such servers DOWN, clients would get 503 although they only had to wait. But a hung server looks the same,
and must leave the rotation if another server can take its requests. So checks that time out may remove any
server of a backend except the last ones:

- While no server of the backend passes its check, the servers in rotation stay there. HAProxy marks a server
  DOWN after several failed checks in a row, so that count is reset after each timeout.
- If the backend has no server in rotation, its servers that are DOWN after a timeout return.

Any other result means that the server cannot serve: a refused connection, a wrong HTTP status, or a
connection that times out. A server counts as busy only if it passed its last check that did not time out.

The rule does not apply in TCP mode. There, a check often selects a role, such as the primary of a database,
and a server that does not respond may have lost that role. Nor does it apply to a backend whose state
the operator's rules test, as in ``use_backend spare if { nbsrv(web) eq 0 }``: those rules are the fallback.
"""

from lb.policy.view import CheckState, ServerName, Servers, ServerView


class BusyServers:
    """Finds the busy servers in successive samples of the load balancer's servers."""

    def __init__(self) -> None:
        self._passed: set[ServerName] = set()  # have passed their last check that did not time out

    def to_keep_up(self, servers: Servers) -> list[ServerName]:
        """Record a sample, and return the servers to mark UP now."""
        self._passed = {name for name, each in servers.items() if self._has_passed(name, each)}
        busy = {name: each for name, each in servers.items() if _is_only_slow(each) and name in self._passed}
        if not busy:
            return []
        with_usable = {name.backend for name, each in servers.items() if each.is_usable}
        with_healthy = {name.backend for name, each in servers.items() if is_substitute(each)}
        about_to_leave = [name for name, each in busy.items() if each.is_usable and each.check.is_changing]
        down = [name for name, each in busy.items() if each.is_down]
        return [
            *(name for name in about_to_leave if name.backend not in with_healthy),
            *(name for name in down if name.backend not in with_usable),
        ]

    def _has_passed(self, name: ServerName, server: ServerView) -> bool:
        # After a reload, the new worker has no result yet.
        if server.check.state in (CheckState.SLOW, CheckState.PENDING):
            return name in self._passed
        return server.check.state is CheckState.PASSED


def is_substitute(server: ServerView) -> bool:
    """Return whether `server` is known to be able to take the requests of another server."""
    return server.is_usable and server.check.state in (CheckState.PASSED, CheckState.NONE)


def _is_only_slow(server: ServerView) -> bool:
    if server.check.state is not CheckState.SLOW or not server.is_http:
        return False
    return not (server.check.is_agent_down or server.is_excluded)
