"""The one owner of a load balancer's certificates. It lives as long as the daemon.

Settings take effect in two steps, because HAProxy may still reject them:

1. `CertificateService.prepare` returns the `Published` value for the settings. It writes the files that the
   value names, and changes nothing that is in use.
2. `CertificateService.use` makes that value the current one.

`CertificateService.watch` then publishes a new value whenever a file changes. `CertificateService.order`
stores each ordered certificate in a file, so that it reaches HAProxy in the same way.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import TypeVar

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.errors import ConfigError
from lb.certificates.automatic.orders import Orders
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import STORAGE_NAME, Storage
from lb.certificates.challenges import CHALLENGE_MAP_NAME, ChallengeMap, SharedChallenges, create_map
from lb.certificates.list_files import ListFiles, list_named_by
from lb.certificates.prerequisites import check_automatic
from lb.certificates.published import Certificate, CertificateSet, Published
from lb.certificates.settings import CertificateSettings
from lb.certificates.store import CertificateStore, Scan
from lb.certificates.thumbprints import Account, account_paths, choose_account
from lb.certificates.watch import POLL_INTERVAL, watch_files
from lb.certificates.worker import Worker
from lb.system.file_watch import WatchedFiles, stamps_of

__all__ = ["CertificateService", "Worker"]

log = logging.getLogger("lb")

JOIN_TIMEOUT = 3.0
"""Seconds for which the first order waits for the cluster, whose other load balancers need the challenge."""
JOIN_POLL_INTERVAL = 0.1

Subject = TypeVar("Subject")


class CertificateService:
    """Finds, orders and publishes the certificates of the haproxy.cfg in `directory`.

    `configs` are the files that HAProxy may be started with. With `scratch`, files are written there instead
    of `directory`. The constructor blocks.

    Attributes:
        published: the value that is in effect, or None without HTTPS.
    """

    def __init__(self, directory: Path, scratch: Path | None = None, *, configs: Sequence[Path] = ()) -> None:
        self.published: Published | None = None
        self._directory = directory
        self._lists = ListFiles(scratch or directory, configs)
        self._store = CertificateStore(directory, scratch, self._lists.pinned_copies)
        self._challenge_map = (scratch or directory) / CHALLENGE_MAP_NAME
        self._served = self._store.indexed  # of the last published value; they outlast a time without HTTPS
        self._listed: tuple[str, tuple[Certificate, ...]] = "", ()  # the name and content of one crt-list
        self._orders: Orders | None = None
        self._scan: Scan | None = None  # the last scan with the current settings
        self._is_outdated = trio.Event()  # `published` may need an update
        self._is_replaced = trio.Event()  # `published` has changed

    def check(self, settings: CertificateSettings) -> tuple[str, ...]:
        """Return the warnings about `settings`, or raise `ConfigError`. This method blocks."""
        return tuple(check_automatic(settings, self._directory))

    def prepare(self, settings: CertificateSettings) -> Published:
        """Return the value for `settings`, without publishing it. This method blocks.

        Raises:
            ConfigError: the key of the operator's ACME account cannot be read, or a file cannot be written.
        """
        if (current := self.published) is not None and current.settings == settings:
            return current
        return self._complete(self._store.scan(settings, self._served, save=False), choose_account(settings))

    def use(self, prepared: Published | None) -> None:
        """Put the settings of `prepared` into effect. If they are in effect, the newer value stays."""
        if prepared is None or self.published is None or prepared.settings != self.published.settings:
            self._publish(prepared)

    def served_by(self, config: bytes | None) -> CertificateSet | None:
        """Return the certificates of an HAProxy that runs `config`, and the problems; None without HTTPS.

        They differ from the published certificates while an update is pending, frozen or rolled back.
        """
        if self.published is None:
            return None
        failures = () if self._orders is None else self._orders.failures()
        return replace(self.published.found, certificates=self._listed_in(config), failed_orders=failures)

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Keep `published` up to date until cancelled, and call `on_change` after each change."""
        await self._follow(attrgetter("settings"), partial(self._watch, on_change))

    async def order(self, agent: Agent, worker: Worker) -> None:
        """Order and renew certificates while the settings ask for that, until cancelled."""
        await self._follow(attrgetter("settings.acme"), partial(self._order, agent, worker))

    async def _follow(
        self, subject_of: Callable[[Published], Subject | None], task: Callable[[Subject], Awaitable[None]]
    ) -> None:
        """Run `task` for the subject of the published value, if any. Restart it when the subject changes."""

        def current() -> Subject | None:
            return None if self.published is None else subject_of(self.published)

        while True:
            subject = current()
            async with trio.open_nursery() as nursery:
                if subject is not None:
                    nursery.start_soon(task, subject)
                while current() == subject:
                    await self._is_replaced.wait()
                nursery.cancel_scope.cancel()

    def _publish(self, value: Published | None) -> None:
        self.published = value
        if value is not None:
            self._served = value.found.certificates
        self._is_replaced.set()
        self._is_replaced = trio.Event()

    def _complete(self, scan: Scan, account: Account) -> Published:
        """Write the other files that HAProxy needs, and return the value. This method blocks."""
        settings = scan.situation.settings
        crt_list = self._lists.write(scan.found.certificates)
        if settings.acme is not None:
            create_map(self._challenge_map)
        return Published(
            settings=settings,
            directory=settings.source or self._directory / STORAGE_NAME,
            found=scan.found,
            crt_list=str(crt_list),
            thumbprint=account.thumbprint,
            account_warning=account.warning,
            challenge_map="" if settings.acme is None else str(self._challenge_map),
        )

    def _listed_in(self, config: bytes | None) -> tuple[Certificate, ...]:
        name = list_named_by(config)
        if name != self._listed[0]:
            entries, copies = self._lists.read(name), self._store.copies
            known = {certificate.path: certificate for certificate in self._served}
            for unknown in entries.keys() - known.keys():
                if pair := copies.load(unknown.name):
                    known[unknown] = copies.describe(pair)
            listed = (
                replace(known[path], names=names or known[path].names)
                for path, names in entries.items()
                if path in known
            )
            self._listed = name, tuple(listed)
        return self._listed[1]

    async def _watch(self, on_change: Callable[[], None], settings: CertificateSettings) -> None:
        def scan() -> Scan:
            return self._store.scan(settings, self._served, save=True)

        known_problems = () if self.published is None else self.published.found.problems
        paths = partial(self._store.watched_paths, settings)
        self._scan, logged = None, ""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch_files, paths, scan, known_problems, self._note_scan)
            nursery.start_soon(self._watch_account, settings)
            while True:
                self._is_outdated = trio.Event()
                error = await self._refresh(on_change)
                problem = error or (self.published.account_warning if self.published else "")
                if problem and problem != logged:
                    log.warning("certificate problem", extra={"reason": problem})
                logged = problem
                with trio.move_on_after(POLL_INTERVAL if error else math.inf):
                    await self._is_outdated.wait()

    def _note_scan(self, scan: Scan) -> None:
        self._scan = scan
        self._is_outdated.set()

    async def _watch_account(self, settings: CertificateSettings) -> None:
        with WatchedFiles(partial(account_paths, settings), stamps_of, POLL_INTERVAL) as files:
            stamps = None
            while True:
                stamps = await files.settled_change(stamps)
                self._is_outdated.set()

    async def _refresh(self, on_change: Callable[[], None]) -> str:
        """Publish the result of the last scan, and return an error message or ""."""
        scan, before, error = self._scan, self.published, ""
        if scan is None or before is None or before.settings != scan.situation.settings:
            return ""
        try:
            account = await trio.to_thread.run_sync(choose_account, before.settings)
        except ConfigError as unreadable:  # renewed certificates must be served nevertheless
            account, error = Account(""), str(unreadable)
        # An account that has disappeared may be back in a moment, and answering for it does no harm.
        account = Account(account.thumbprint or before.thumbprint, account.warning)
        try:
            value = await trio.to_thread.run_sync(self._complete, scan, account)
        except ConfigError as unwritable:
            return str(unwritable)
        if self.published is before and value != before:  # `use` may have replaced the value meanwhile
            self._publish(value)
            on_change()
        return error

    async def _order(self, agent: Agent, worker: Worker, acme: AcmeSettings) -> None:
        challenges = SharedChallenges(agent, ChallengeMap(self._challenge_map, worker))
        self._orders = orders = Orders(acme, Storage(self._directory, acme.directory_url), challenges)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(challenges.run)
                with trio.move_on_after(JOIN_TIMEOUT):
                    while len(agent.members()) == 1:  # noqa: ASYNC110 - a short, bounded wait
                        await trio.sleep(JOIN_POLL_INTERVAL)
                nursery.start_soon(orders.run)
                while self.published is not None:
                    orders.want(self.published.found.automatic_hosts)
                    await self._is_replaced.wait()
        finally:
            self._orders = None
