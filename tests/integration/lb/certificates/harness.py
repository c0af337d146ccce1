"""Runs the certificate service without a load balancer."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from lb.certificates.service import CertificateService
from lb.certificates.settings import CertificateSettings
from lb.certificates.store import CertificateStore


def started(directory: Path, **settings) -> CertificateService:
    """Return a service as a start of gossip-lb leaves it. `directory` is that of haproxy.cfg."""
    service = CertificateService(directory)
    service.use(service.prepare(CertificateSettings(**settings)))
    return service


def scan_after_restart(directory: Path, **settings):
    """Return what a new store serves, and save that for the next store."""
    store = CertificateStore(directory)
    return store.scan(CertificateSettings(**settings), store.indexed, save=True).found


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
