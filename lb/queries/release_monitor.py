"""Polls a load balancer while a release has not proven itself, and records how that release serves."""

from typing import NoReturn

import trio

from lb.balancer import DrainingBalancer
from lb.policy.snapshot import Policy
from lb.queries.backend_hosts import Snapshot
from lb.queries.release_history import ReleaseHistory

MIN_INTERVAL = 1.0
"""Minimum seconds between two checks of whether the releases serve well."""
INTERVAL_PER_SERVER = 0.003
"""Seconds, per server, between two such checks."""


async def monitor_releases(policy: Policy, balancer: DrainingBalancer, history: ReleaseHistory) -> NoReturn:
    """Keep `history` up to date until cancelled. While all releases are proven, `balancer` is not read."""
    while True:
        last_check = trio.current_time()
        await trio.sleep(max(MIN_INTERVAL, INTERVAL_PER_SERVER * len(policy.snapshot.plan.servers)))
        await balancer.wait_while_quiet()
        history.retain(policy.snapshot.members)
        unread = Snapshot(policy.snapshot, None, balancer.error_rates, history, trio.current_time())
        backends = unread.unproven_backends()
        if not backends:
            continue
        view = await balancer.view(newer_than=last_check, backends=backends)
        if view is None:
            continue
        snapshot = Snapshot(policy.snapshot, view.servers, balancer.error_rates, history, trio.current_time())
        for backend in backends:
            await trio.lowlevel.checkpoint()  # a full backend takes tens of milliseconds
            snapshot.record_releases(backend)
