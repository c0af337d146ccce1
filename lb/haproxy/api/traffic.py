"""Works out which servers HAProxy sends new requests to. No I/O.

The status column of ``show stat`` is not enough for this. A server with weight 0 is shown as ``UP``, whether
the weight comes from the configuration, a command or an agent check. A backup server that is not in use is
also shown as ``UP``. A server in slow start does receive requests: the throttle lowers its effective weight,
but never to 0.
"""

from collections.abc import Mapping

from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.policy.usage import Traffic


def traffic(servers: Mapping[ServerName, ServerStatistics]) -> dict[ServerName, Traffic]:
    """Return the traffic state of each of a worker's `servers`, which must be in ``show stat`` order.

    Backup servers are used only in a backend without a usable active server. HAProxy then uses the first
    usable backup server, or all of them with ``option allbackups``.
    """
    with_active = {name.backend for name, row in servers.items() if row.is_up and not row.is_backup}
    with_backup: set[str] = set()
    states = {}
    for name, row in servers.items():
        if not row.is_up:
            states[name] = _why_unusable(row)
        elif not row.is_backup:
            states[name] = Traffic.ACTIVE
        elif name.backend in with_active or (name.backend in with_backup and not row.shares_load):
            states[name] = Traffic.STANDBY
        else:
            states[name] = Traffic.BACKUP
            with_backup.add(name.backend)
    return states


def serving(servers: Mapping[ServerName, ServerStatistics]) -> set[ServerName]:
    """Return the `servers` that receive new requests."""
    return {name for name, state in traffic(servers).items() if state.gets_requests}


def _why_unusable(row: ServerStatistics) -> Traffic:
    if row.status.startswith("MAINT"):
        return Traffic.MAINTENANCE
    if row.status.startswith(("DRAIN", "NOLB")):
        return Traffic.DRAINED
    return Traffic.DOWN if row.is_down else Traffic.NO_WEIGHT
