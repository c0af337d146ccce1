"""Runs the certificate service without a load balancer."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from lb.certificates.automatic.scheduler import Issued, Record
from lb.certificates.automatic.storage import Storage
from lb.certificates.service import CertificateService
from lb.certificates.settings import CertificateSettings
from lb.certificates.store import CertificateStore
from tests.support.certificates import DAY, issue


def started(directory: Path, **settings) -> CertificateService:
    """Return a service as a start of gossip-lb leaves it. `directory` is that of haproxy.cfg."""
    service = CertificateService(directory)
    service.use(service.prepare(CertificateSettings(**settings)))
    return service


def scan_after_restart(directory: Path, **settings):
    """Return what a new store serves, and save that for the next store."""
    store = CertificateStore(directory)
    return store.scan(CertificateSettings(**settings), store.indexed, save=True).found


def store_certificate(storage: Storage, host: str, **options) -> None:
    """Store a certificate as if it had been ordered. It is due for nothing within a day."""
    made, now = issue(host, **options), time.time()
    times = {"not_before": now, "ordered_at": now} | dict.fromkeys(
        ("not_after", "renew_at", "check_at"), now + DAY
    )
    storage.save(host, Record(certificate=Issued(chain=made.chain.decode(), key=made.key.decode(), **times)))


def config_of(service: CertificateService) -> bytes:
    return f"frontend a\n    bind :443 ssl crt-list {service.published.crt_list}\n".encode()


@asynccontextmanager
async def watching(
    service: CertificateService, on_change: Callable[[], None] = lambda: None
) -> AsyncIterator[None]:
    """Follow the files on virtual time. The block begins once the files have been read."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.watch, on_change)
        await settle()
        yield
        nursery.cancel_scope.cancel()


async def settle() -> None:
    """Let enough virtual time pass for `watching` to notice a change."""
    await trio.sleep(5)
