"""The one owner of a load balancer's certificates. It lives as long as the daemon.

Settings take effect in two steps, because HAProxy may still reject them:

1. `CertificateService.prepare` returns the `Published` value for the settings. It writes the files that the
   value names, and changes nothing that is in use.
2. `CertificateService.use` makes that value the current one.

`CertificateService.watch` then publishes a new value whenever a file changes, or the other load balancers
are ready for a redirect. `CertificateService.order` stores each ordered certificate in a file, so that it
reaches HAProxy in the same way. The rules are in `decisions`.
"""

import logging
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.errors import ConfigError
from lb.certificates.automatic.storage import STORAGE_NAME
from lb.certificates.challenges import CHALLENGE_MAP_NAME, create_map
from lb.certificates.decisions import delayed_redirects, hosts_to_confirm, redirects, temporary_hosts
from lb.certificates.list_files import ListFiles, list_named_by, read_config
from lb.certificates.ordering import Ordering
from lb.certificates.peers import Questions, answer_peers
from lb.certificates.prerequisites import check_automatic
from lb.certificates.published import Certificate, CertificateSet, Published, Redirects, Replacement
from lb.certificates.renewal import find_replacements
from lb.certificates.settings import CertificateSettings
from lb.certificates.store import CertificateStore, Scan
from lb.certificates.thumbprints import Account, account_paths, choose_account
from lb.certificates.watch import POLL_INTERVAL, watch_files
from lb.certificates.worker import Worker
from lb.system.file_watch import WatchedFiles, stamps_of

__all__ = ["CertificateService", "Worker"]

log = logging.getLogger("lb")

FIRST_QUESTION_DELAY, MAX_QUESTION_DELAY = 1.0, 10.0
"""Seconds between two questions to the peers while a redirect waits for them. The delay doubles."""


class CertificateService:
    """Finds, orders and publishes the certificates of the haproxy.cfg in `directory`.

    `configs` are the files that HAProxy may be started with, and `redirected` are the hosts that they
    redirect. With `scratch`, files are written there instead of `directory`. The constructor blocks.

    Attributes:
        published: the value that is in effect, or None without HTTPS.
    """

    def __init__(
        self,
        directory: Path,
        scratch: Path | None = None,
        *,
        configs: Sequence[Path] = (),
        redirected: Redirects | None = None,
    ) -> None:
        self.published: Published | None = None
        self._directory = directory
        self._lists = ListFiles(scratch or directory, configs)
        self._store = CertificateStore(directory, scratch, self._lists.pinned_copies)
        self._challenge_map = (scratch or directory) / CHALLENGE_MAP_NAME
        self._served = self._store.indexed  # of the last published value; they outlast a time without HTTPS
        self._listed: tuple[str, tuple[Certificate, ...]] = "", ()  # the name and content of one crt-list
        self._redirected = redirected or Redirects()
        has_map = any(CHALLENGE_MAP_NAME.encode() in read_config(path) for path in configs)
        self._ordering = Ordering(directory, was_on=has_map)
        self._questions: Questions | None = None
        self._scan: Scan | None = None  # the last scan with the current settings
        self._is_outdated = trio.Event()  # `published` may need an update
        self._watching = trio.CancelScope()  # cancelled when the settings change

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
        situation, found = self._store.scan(settings, self._served, save=False)
        situation = replace(situation, redirected=self._redirected)
        return self._complete(Scan(situation, found), choose_account(settings))

    def use(self, prepared: Published | None) -> None:
        """Put the settings of `prepared` into effect. If they are in effect, the newer value stays."""
        if prepared is None or self.published is None or prepared.settings != self.published.settings:
            self._publish(prepared)
            self._watching.cancel()

    def served_by(self, config: bytes | None) -> CertificateSet | None:
        """Return the certificates of an HAProxy that runs `config`, and the problems; None without HTTPS.

        They differ from the published certificates while an update is pending, frozen or rolled back.
        """
        if self.published is None:
            return None
        failures = self._ordering.failures()
        return replace(self.published.found, certificates=self._listed_in(config), failed_orders=failures)

    def find_renewal(self, running: bytes, desired: bytes, is_certain: bool) -> list[Replacement] | None:
        """Apply `find_replacements` to the crt-lists of two HAProxy configurations. This method blocks."""
        old, new = (self._lists.read(list_named_by(config)) for config in (running, desired))
        return find_replacements(old, new, self._store.copies.load, is_certain=is_certain)

    def retry_orders(self) -> None:
        """Repeat the failed orders as soon as the authority's limits allow, because of a possible repair."""
        self._ordering.retry()

    async def order(self, agent: Agent, worker: Worker) -> None:
        """Order and renew certificates while the settings ask for that, until cancelled."""
        await self._ordering.run(agent, worker)

    async def answer(self, agent: Agent, worker: Worker) -> None:
        """Answer the other load balancers until cancelled, also without HTTPS. Start this with the agent."""

        def trusted_names() -> Iterator[str]:
            for certificate in self._listed_in(worker.config()):
                if certificate.is_trusted_at(time.time()):
                    yield from certificate.names

        await answer_peers(agent, trusted_names, self.retry_orders)

    async def watch(self, on_change: Callable[[], None], agent: Agent | None = None) -> None:
        """Keep `published` up to date until cancelled, and call `on_change` after each change.

        Without an `agent` that can ask the other load balancers, no automatic host begins to be redirected.
        """
        self._questions = None if agent is None else Questions(agent)
        while True:
            with trio.CancelScope() as self._watching:
                if self.published is None:
                    await trio.sleep_forever()
                else:
                    await self._watch(on_change, self.published)

    def _publish(self, value: Published | None) -> None:
        self.published = value
        if value is None:
            self._redirected = Redirects()
            self._ordering.want(None, ())
        else:
            self._served, self._redirected = value.found.certificates, value.redirects
            self._ordering.want(value.settings.acme, value.found.automatic_hosts)

    def _complete(self, scan: Scan, account: Account) -> Published:
        """Write the other files that HAProxy needs, and return the value. This method blocks."""
        situation, settings = scan.situation, scan.situation.settings
        temporary = []
        if hosts := temporary_hosts(situation):
            with suppress(OSError):  # the store reports the error when it has a certificate to write
                temporary.append(self._store.copies.temporary(hosts))
        crt_list = self._lists.write((*scan.found.certificates, *temporary))
        if settings.acme is not None:
            create_map(self._challenge_map)
        return Published(
            settings=settings,
            directory=settings.source or self._directory / STORAGE_NAME,
            found=replace(scan.found, delayed_redirects=delayed_redirects(situation)),
            redirects=redirects(situation),
            temporary_hosts=hosts if temporary else (),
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
                replace(
                    known[path], names=tuple(each for each in filters if each[0] != "!") or known[path].names
                )
                for path, filters in entries.items()
                if path in known
            )
            self._listed = name, tuple(listed)
        return self._listed[1]

    async def _watch(self, on_change: Callable[[], None], first: Published) -> None:
        """Follow the files and the peers. `use` cancels this method when the settings change."""

        def scan() -> Scan:
            return self._store.scan(first.settings, self._served, save=True)

        paths = partial(self._store.watched_paths, first.settings)
        self._scan, self._is_outdated = None, trio.Event()
        current, logged, question_delay = first, "", FIRST_QUESTION_DELAY
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch_files, paths, scan, first.found.problems, self._note_scan)
            nursery.start_soon(self._watch_account, first.settings)
            while True:
                value, error = await self._next_value(current)
                await trio.lowlevel.checkpoint_if_cancelled()  # the value may be for replaced settings
                if value.crt_list != current.crt_list:
                    question_delay = FIRST_QUESTION_DELAY
                if value != current:
                    current = value
                    self._publish(value)
                    on_change()
                problem = error or value.account_warning
                if problem and problem != logged:
                    log.warning("certificate problem", extra={"reason": problem})
                logged, timeout = problem, POLL_INTERVAL if error else math.inf
                if self._awaits_peers():
                    timeout = min(timeout, question_delay)
                    question_delay = min(2 * question_delay, MAX_QUESTION_DELAY)
                with trio.move_on_after(timeout):
                    await self._is_outdated.wait()
                self._is_outdated = trio.Event()

    def _awaits_peers(self) -> bool:
        if self._scan is None:
            return False
        return bool(hosts_to_confirm(replace(self._scan.situation, redirected=self._redirected)))

    def _note_scan(self, scan: Scan) -> None:
        self._scan = scan
        self._is_outdated.set()

    async def _watch_account(self, settings: CertificateSettings) -> None:
        with WatchedFiles(partial(account_paths, settings), stamps_of, POLL_INTERVAL) as files:
            stamps = None
            while True:
                stamps = await files.settled_change(stamps)
                self._is_outdated.set()

    async def _next_value(self, current: Published) -> tuple[Published, str]:
        """Return the value for the last scan, and an error message or ""."""
        if self._scan is None:
            return current, ""
        situation, found = replace(self._scan.situation, redirected=current.redirects), self._scan.found
        if self._questions is not None:
            situation = replace(situation, peers=await self._questions.ask(hosts_to_confirm(situation)))
        try:
            account, error = await trio.to_thread.run_sync(choose_account, current.settings), ""
        except ConfigError as unreadable:  # renewed certificates must be served nevertheless
            account, error = Account(""), str(unreadable)
        # An account that has disappeared may be back in a moment, and answering for it does no harm.
        account = Account(account.thumbprint or current.thumbprint, account.warning)
        try:
            return await trio.to_thread.run_sync(self._complete, Scan(situation, found), account), error
        except ConfigError as unwritable:
            return current, str(unwritable)
