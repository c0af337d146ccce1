"""Orders the certificates of the current site while ``acme_email`` is set.

An ordered certificate reaches HAProxy like any other: `lb.daemon.watch.watch_certificates` notices its file.
"""

from functools import partial
from operator import attrgetter

import trio

from gossip.agent.agent import Agent
from lb.certificates.automatic.orders import Orders
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage
from lb.certificates.selection import FailedOrder
from lb.daemon.challenges import ChallengeMap, SharedChallenges
from lb.daemon.current_site import CurrentSite
from lb.daemon.watch import follow
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.sync.applier import ConfigApplier
from lb.site.https_files import CHALLENGE_MAP_NAME

JOIN_TIMEOUT = 3.0
"""Seconds for which the first order waits for the cluster, whose other load balancers need the challenge."""
JOIN_POLL_INTERVAL = 0.1


class AutomaticCertificates:
    """Connects `Orders` to the current site, to HAProxy and to the other load balancers."""

    def __init__(self, current: CurrentSite, applier: ConfigApplier) -> None:
        self._current = current
        self._applier = applier
        self._orders: Orders | None = None

    def failures(self) -> tuple[FailedOrder, ...]:
        """Return the host names whose last order has failed."""
        return () if self._orders is None else self._orders.failures()

    async def run(self, agent: Agent) -> None:
        """Order and renew certificates until cancelled."""
        await follow(self._current, attrgetter("settings.acme"), partial(self._run_with, agent))

    async def _run_with(self, agent: Agent, acme: AcmeSettings) -> None:
        settings = self._current.site.settings
        socket = CommandSocket(settings.sockets.admin, settings.runtime_timeout)
        challenge_map = ChallengeMap(settings.target.with_name(CHALLENGE_MAP_NAME), socket, self._applier)
        challenges = SharedChallenges(agent, challenge_map)
        self._orders = orders = Orders(acme, Storage(settings.target.parent, acme.directory_url), challenges)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(challenges.run)
                with trio.move_on_after(JOIN_TIMEOUT):
                    while len(agent.members()) == 1:  # noqa: ASYNC110 - a short, bounded wait
                        await trio.sleep(JOIN_POLL_INTERVAL)
                nursery.start_soon(orders.run)
                while (https := self._current.site.https) is not None:
                    orders.want(https.certificates.automatic_hosts)
                    await self._current.installed.wait()
        finally:
            self._orders = None
