"""Runs the tasks that `scheduler` plans, and stores each of their steps."""

import logging
import os
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import NamedTuple, Protocol

import trio
from msgspec.structs import replace

from gossip.errors import GossipError
from gossip.text.escape import one_line
from lb.certificates.automatic import messages, scheduler
from lb.certificates.automatic.client_process import ClientError, run_client
from lb.certificates.automatic.scheduler import Failure, Record, Task
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage, StorageError, is_key, new_key
from lb.certificates.pairing import pair_up
from lb.certificates.published import FailedOrder, format_time

log = logging.getLogger("lb")

LOCAL_RETRY_INTERVAL = 5.0
"""Seconds between two tries while this host cannot start an order. These tries do not reach the authority."""
MAX_SLEEP = 600.0
"""Seconds after which the plan is made again, because the system's clock may have been set."""
MAX_REASON_LENGTH = 500


class ChallengeError(GossipError):
    """This load balancer cannot answer challenges."""


class Challenges(Protocol):
    """How the load balancers answer challenges. Both methods raise `ChallengeError`."""

    async def require_ready(self) -> None:
        """Wait until this load balancer can answer challenges."""

    async def publish(self, key_authorization: str) -> None:
        """Make all load balancers answer the challenge."""


class _Blocked(NamedTuple):
    """A local failure that is not stored, because it has occurred before an attempt."""

    failure: Failure
    retry_at: float


class Orders:
    """Keeps a valid certificate in `storage` for each host name that `want` names."""

    def __init__(self, settings: AcmeSettings, storage: Storage, challenges: Challenges) -> None:
        self._settings = settings
        self._storage = storage
        self._challenges = challenges
        self._hosts: tuple[str, ...] = ()
        self._records: dict[str, Record] = {}
        self._blocked: dict[str, _Blocked] = {}
        self._running: set[str] = set()
        self._is_retry_requested = False
        self._to_retry: set[str] = set()  # names that are read again when idle, and whose backoff then ends
        self._account_lock = trio.Lock()
        self._changed = trio.Event()

    def want(self, hosts: Iterable[str]) -> None:
        """Order and renew certificates for exactly `hosts` from now on."""
        self._hosts = tuple(hosts)
        self._changed.set()

    def retry_now(self) -> None:
        """Start an attempt for each wanted name that has failed, as soon as the authority's limits allow.

        An attempt that is running may have begun before the repair, so it is repeated if it fails.
        The records are read again, so a deleted certificate is replaced.
        """
        self._is_retry_requested = True
        self._changed.set()

    def failures(self) -> tuple[FailedOrder, ...]:
        """Return the host names whose last attempt has failed."""
        return tuple(filter(None, map(self._failure_of, self._hosts)))

    def _failure_of(self, host: str) -> FailedOrder | None:
        if blocked := self._blocked.get(host):
            return FailedOrder(host, blocked.failure.kind, blocked.failure.reason, blocked.retry_at)
        record = self._records.get(host, Record())
        failure = record.failure if host in self._running else scheduler.last_failure(record)
        if failure is None:
            return None
        next_attempt = scheduler.next_attempt(self._records, host, time.time())
        return FailedOrder(host, failure.kind, failure.reason, next_attempt)

    async def update_account(self) -> None:
        """Send a changed binding or email address to the authority. After a failure, each order does so."""

        async def handle(step: messages.Step) -> None:
            if isinstance(step, messages.Failed):
                raise ClientError(one_line(step.failure.reason)[:MAX_REASON_LENGTH])

        try:
            key = await self._account_key()
            await run_client(messages.Request(self._settings, key, is_account_update=True), handle)
        except (StorageError, ClientError) as error:
            log.warning("cannot update the ACME account", extra={"reason": str(error)})

    async def _account_key(self) -> str:
        async with self._account_lock:
            return await trio.to_thread.run_sync(self._storage.account_key, self._settings.eab_kid)

    async def run(self) -> None:
        """Start tasks when they are due, until cancelled."""
        with suppress(StorageError):  # the first task reports it
            await self._account_key()  # records the binding of an older version's account before it changes
        await trio.to_thread.run_sync(self._delete_obsolete_records)
        async with trio.open_nursery() as nursery:
            while True:
                self._changed = trio.Event()
                for host in self._unblocked_hosts():
                    if host not in self._records:
                        await self._load(host)
                await self._end_backoffs()
                now = time.time()
                loaded = [host for host in self._unblocked_hosts() if host in self._records]
                plan = scheduler.plan(self._records, loaded, self._running, now)
                for host, task in plan.start.items():
                    self._running.add(host)
                    nursery.start_soon(self._run_task, host, task)
                is_blocked = not self._blocked.keys().isdisjoint(self._hosts)
                longest = LOCAL_RETRY_INTERVAL if is_blocked else MAX_SLEEP
                with trio.move_on_after(min(plan.wake_at - now, longest)):
                    await self._changed.wait()

    def _unblocked_hosts(self) -> list[str]:
        now = time.time()
        waiting = {
            host for host, each in self._blocked.items() if 0 < each.retry_at - now <= LOCAL_RETRY_INTERVAL
        }
        return [host for host in self._hosts if host not in waiting]

    def _delete_obsolete_records(self) -> None:
        with suppress(OSError):
            for path in self._storage.other_paths(self._hosts):
                with suppress(StorageError):
                    if scheduler.is_obsolete(self._storage.load(path), time.time()):
                        path.unlink()

    async def _load(self, host: str) -> None:
        try:
            self._records[host] = await trio.to_thread.run_sync(self._read_record, host)
        except StorageError as error:
            self._records.pop(host, None)
            self._block(host, error)
        else:
            self._blocked.pop(host, None)

    def _read_record(self, host: str) -> Record:
        """Return the stored record without a damaged certificate or order, so that both are replaced."""
        record = self._storage.load(self._storage.path_of(host))
        if record.order is not None and not is_key(record.order.key):
            record = replace(record, order=None)
        if record.certificate is not None:
            try:
                _validity(host, record.certificate.chain, record.certificate.key)
            except ClientError:
                record = replace(record, certificate=None)
        return record

    async def _end_backoffs(self) -> None:
        if self._is_retry_requested:
            self._is_retry_requested, self._to_retry = False, {*self._hosts, *self._records}
        for host in self._to_retry.intersection(self._records) - self._running:
            await self._load(host)
            if host not in self._records:
                continue
            self._to_retry.discard(host)
            record = scheduler.retry_now(self._records[host], time.time())
            if record != self._records[host]:
                await self._store_if_possible(host, record)

    async def _run_task(self, host: str, task: Task) -> None:
        try:
            request = await self._begin(host, task)
        except (StorageError, ChallengeError) as error:
            self._block(host, error)
        else:
            self._blocked.pop(host, None)
            try:
                await run_client(request, partial(self._handle, request))
            except (StorageError, ChallengeError, ClientError) as error:
                await self._fail(host, messages.Failed(_local_failure(error)))
        finally:
            self._running.discard(host)
            self._changed.set()

    async def _begin(self, host: str, task: Task) -> messages.Request:
        """Store the start of `task`, and return the request for the client."""
        account_key = await self._account_key()
        record = self._records[host]
        if task is Task.ORDER:
            await self._challenges.require_ready()
            record = scheduler.attempt_started(record, new_key(), time.time())
        else:
            record = scheduler.renewal_checked(record, None, scheduler.CHECK_INTERVAL, time.time())
        await self._store(host, record)
        if task is Task.ORDER:
            log.info(
                "ordering a certificate", extra={"host": host, "authority": self._settings.directory_url}
            )
        chain = record.certificate.chain if record.certificate else ""
        is_overdue = record.order is not None and scheduler.is_overdue(record.order, time.time())
        return messages.Request(self._settings, account_key, host, record.order, chain, is_overdue)

    async def _handle(self, request: messages.Request, step: messages.Step) -> None:
        host = request.host
        record, now = self._records[host], time.time()
        match step:
            case messages.AccountEnded():
                await self._replace_account(request.account_key)
            case messages.OrderCreated(url):
                await self._store(host, scheduler.order_created(record, url, now))
            case messages.ChallengeReceived(key_authorization):
                await self._challenges.publish(key_authorization)
                await self._store(host, scheduler.validation_started(record, time.time()))
            case messages.ValidationPassed():
                await self._store(host, scheduler.validation_passed(record, now))
            case messages.CertificateIssued(chain):
                await self._accept(host, chain)
            case messages.CertificateTooLong():
                await self._store(host, scheduler.certificate_rejected(record, now))
            case messages.RenewalChecked(suggested, retry_after):
                await self._store(host, scheduler.renewal_checked(record, suggested, retry_after, now))
            case messages.Failed():
                await self._fail(host, step)

    async def _replace_account(self, ended_key: str) -> None:
        async with self._account_lock:
            is_replaced = await trio.to_thread.run_sync(self._storage.replace_account, ended_key, time.time())
        if is_replaced:
            self.retry_now()

    async def _accept(self, host: str, chain: str) -> None:
        """Store the certificate of the order. Give up the order and raise `ClientError` if it is unusable."""
        record, now = self._records[host], time.time()
        assert record.order is not None, "no attempt has started"
        try:
            validity = _validity(host, chain, record.order.key)
        except ClientError:
            await self._store(host, scheduler.certificate_rejected(record, now))
            raise
        record = scheduler.certificate_issued(record, chain, validity, SystemRandom().random())
        await self._store(host, scheduler.renewal_checked(record, None, scheduler.CHECK_INTERVAL, now))

    async def _store(self, host: str, record: Record) -> None:
        path = self._storage.path_of(host)
        if self._records[host].certificate and not await trio.to_thread.run_sync(os.path.exists, path):
            self._to_retry.add(host)  # the key may have leaked, so it must not be written back
            raise StorageError(f"{path} is missing")
        await trio.to_thread.run_sync(self._storage.save, host, record)
        self._records[host] = record

    async def _store_if_possible(self, host: str, record: Record) -> None:
        """Use `record` even if it cannot be stored. The start of the last attempt has stored a backoff."""
        self._records[host] = record
        with suppress(StorageError):
            await self._store(host, record)

    async def _fail(self, host: str, step: messages.Failed) -> None:
        record, reason = self._records[host], one_line(step.failure.reason)[:MAX_REASON_LENGTH]
        if record.order is None:  # the certificate is renewed on time without this information
            log.info("no renewal information", extra={"host": host, "reason": reason})
            return
        failure = Failure(step.failure.kind, reason)
        record = scheduler.attempt_failed(record, failure, step.retry_after, time.time())
        await self._store_if_possible(host, record)
        self._log_failure(host)

    def _block(self, host: str, error: GossipError) -> None:
        before, failure = self._blocked.get(host), _local_failure(error)
        self._blocked[host] = _Blocked(failure, time.time() + LOCAL_RETRY_INTERVAL)
        if before is None or before.failure != failure:
            self._log_failure(host)

    def _log_failure(self, host: str) -> None:
        if failed := self._failure_of(host):
            extra = {"host": host, "reason": failed.reason, "next_attempt": format_time(failed.next_attempt)}
            log.warning("cannot order a certificate", extra=extra)


def _local_failure(error: GossipError) -> Failure:
    kinds = {StorageError: "storage", ChallengeError: "haproxy", ClientError: "client"}
    return Failure(kinds[type(error)], str(error))


def _validity(host: str, chain: str, key: str) -> tuple[float, float]:
    """Return the validity period of `chain`. Raise `ClientError` unless HAProxy can serve it for `host`."""
    path = Path(host)
    inventory = pair_up({path: f"{chain}\n{key}".encode()})
    pair = inventory.pairs.get(path)
    if pair is None or host not in pair.names or pair.not_after <= pair.not_before:
        problem = inventory.problems.get(path, f"the certificate is not valid for {host}")
        raise ClientError(f"cannot use the authority's certificate: {problem}")
    return pair.not_before, pair.not_after
