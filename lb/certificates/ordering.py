"""Connects `Orders` to the settings, to HAProxy and to the other load balancers.

A failed order waits for its backoff. These events may have repaired the cause, so they end the backoff: a
reload, a changed ACME setting, and a peer that begins to answer challenges. A restart alone does not, because
a load balancer in a crash loop must not use up the authority's limits.
"""

import hashlib
from contextlib import suppress
from pathlib import Path

import msgspec
import trio

from gossip.agent.agent import Agent
from gossip.errors import ConfigError
from gossip.system.atomic_file import replace_file
from gossip.system.safe_read import read_bounded
from lb.certificates.automatic.orders import ChallengeError, Orders
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage
from lb.certificates.challenges import CHALLENGE_MAP_NAME, ChallengeMap, SharedChallenges
from lb.certificates.peers import announce_acme
from lb.certificates.published import FailedOrder
from lb.certificates.worker import Worker

SETTINGS_DIGEST_NAME = ".lb.acme-settings"
JOIN_TIMEOUT = 3.0
"""Seconds for which the first order waits for the cluster, whose other load balancers need the challenge."""
JOIN_POLL_INTERVAL = 0.1
ALONE_POLL_INTERVAL = 1.0
"""Seconds between two polls while an announcement waits for the cluster."""


class Ordering:
    """Orders the certificates of the haproxy.cfg in `directory`. `was_on` tells of the previous run."""

    def __init__(self, directory: Path, *, was_on: bool) -> None:
        self._directory = directory
        self._is_on = was_on
        self._acme: AcmeSettings | None = None
        self._hosts: tuple[str, ...] = ()
        self._orders: Orders | None = None  # for `_acme`
        self._must_retry = False  # `retry` was called while there were no `_orders`
        self._must_announce = False
        self._running = trio.CancelScope()  # cancelled when `_acme` changes

    def want(self, acme: AcmeSettings | None, hosts: tuple[str, ...]) -> None:
        """Order and renew certificates for `hosts` with the settings `acme` from now on."""
        if acme is not None and not self._is_on:
            self._must_retry = self._must_announce = True
        if acme != self._acme:
            self._orders = None
            self._running.cancel()
        self._is_on, self._acme, self._hosts = acme is not None, acme, hosts
        if self._orders is not None:
            self._orders.want(hosts)

    def retry(self) -> None:
        """Repeat the failed orders as soon as the authority's limits allow."""
        self._must_retry = self._orders is None
        if self._orders is not None:
            self._orders.retry_now()

    def failures(self) -> tuple[FailedOrder, ...]:
        """Return the host names whose last order has failed."""
        return () if self._orders is None else self._orders.failures()

    async def run(self, agent: Agent, worker: Worker) -> None:
        """Run until cancelled."""
        challenges = SharedChallenges(agent, ChallengeMap(self._directory / CHALLENGE_MAP_NAME, worker))
        while True:
            with trio.CancelScope() as self._running:
                if self._acme is None:
                    await trio.sleep_forever()
                else:
                    await self._run_with(agent, challenges, self._acme)

    async def _run_with(self, agent: Agent, challenges: SharedChallenges, acme: AcmeSettings) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(challenges.run)
            self._orders = orders = Orders(acme, Storage(self._directory, acme.directory_url), challenges)
            orders.want(self._hosts)
            if self._must_retry:
                self.retry()
            if self._must_announce:
                nursery.start_soon(self._announce, agent, challenges)
            if await trio.to_thread.run_sync(_note_settings, self._directory / SETTINGS_DIGEST_NAME, acme):
                self.retry()
                if self._hosts:
                    await orders.update_account()
            with trio.move_on_after(JOIN_TIMEOUT):
                await _wait_for_cluster(agent, JOIN_POLL_INTERVAL)
            await orders.run()

    async def _announce(self, agent: Agent, challenges: SharedChallenges) -> None:
        await _wait_for_cluster(agent, ALONE_POLL_INTERVAL)
        while self._must_announce:
            with suppress(ChallengeError):  # it comes after a wait, for example during a freeze
                await challenges.require_ready()
                await announce_acme(agent)
                self._must_announce = False


async def _wait_for_cluster(agent: Agent, interval: float) -> None:
    while len(agent.members()) == 1:  # noqa: ASYNC110 - the agent has no event for this
        await trio.sleep(interval)


def _note_settings(path: Path, acme: AcmeSettings) -> bool:
    """Store the digest of `acme`, and return whether it has replaced another. This function blocks.

    The digest is stored because the variables of a container can change only with a restart.
    """
    given = [
        value for value in msgspec.structs.astuple(acme) if value
    ]  # a later version may have more fields
    digest, stored = hashlib.sha256(msgspec.json.encode(given)).hexdigest().encode(), None
    with suppress(ConfigError):
        stored = read_bounded(path, "the file")
    if stored == digest:
        return False
    try:
        replace_file(path, digest, prefix=".lb.new.", durable=True)
    except OSError:
        return False  # otherwise each restart would count as a change
    return stored is not None
