"""Keeps a working health check when the headers that gossip-lb derives for it change.

The check's ``Host`` follows the routes, and its ``X-Forwarded-Proto`` follows the HTTPS settings. An
application may reject the new request, for example because it does not know a new host name yet. All its
servers would then go DOWN. The new headers are therefore used only if the servers accept them.
"""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.render.backend_settings import HTTPS_HEADER, BackendSettings


def keep_working_headers(
    written: BackendSettings,
    wanted: BackendSettings,
    previous: CheckRequest,
    routed_hosts: Collection[str],
    count_passing: Callable[[CheckRequest], int],
) -> BackendSettings:
    """Return `wanted`, with the headers of the `previous` check where the servers need them.

    Args:
        written: the operator's settings. A header that they set is never changed.
        wanted: `written` completed with the general settings and the derived headers.
        previous: the check in the existing haproxy.cfg.
        routed_hosts: the hosts of the backend's routes, which may be wildcards.
        count_passing: returns how many of the backend's servers pass a request.
    """
    chosen = wanted
    if written.health_check_host is None and wanted.health_check_host != previous.host:
        kept = replace(wanted, health_check_host=previous.host)
        if _needs_previous_host(kept, wanted, routed_hosts, count_passing):
            chosen = kept
    is_changed = bool(wanted.health_check_https) != (HTTPS_HEADER in previous.headers)
    # A redirect passes even on a broken server, so one server that passes the new check is enough.
    if written.health_check_https is None and is_changed and not count_passing(chosen.check_request):
        return replace(chosen, health_check_https=not wanted.health_check_https)
    return chosen


def _needs_previous_host(
    kept: BackendSettings,
    wanted: BackendSettings,
    routed_hosts: Collection[str],
    count_passing: Callable[[CheckRequest], int],
) -> bool:
    passing_before, passing_now = count_passing(kept.check_request), count_passing(wanted.check_request)
    if passing_before or passing_now:
        return passing_before > passing_now
    # The servers cannot be asked, or are all down. Keep the host for as long as clients can use it.
    host = kept.health_check_host
    if not host:
        return True
    return any(route == host or (route[0] == "*" and host.endswith(route[1:])) for route in routed_hosts)
