"""The parts of a load balancer that order certificates from the test's own authority."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from josepy import JWK
from msgspec.structs import replace

from lb.certificates.automatic.orders import Orders
from lb.certificates.automatic.scheduler import DAY, Issued, Record
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage, new_key
from tests.support.strict_authority import (
    StrictAuthority,
)
from tests.support.waiting import eventually_async

SHOP, API = "shop.example.com", "api.example.com"


class Site:
    """The files of a load balancer, and the challenges that it answers."""

    def __init__(self, authority: StrictAuthority, directory) -> None:
        self.authority, self.storage = authority, Storage(directory, authority.url)
        self.settings = AcmeSettings("ops@shop.example.com", authority.url, str(authority.ca_file))
        self.is_reachable = True
        self._responses: dict[str, str] = {}
        authority.fetch = self._fetch

    async def require_ready(self) -> None:
        """Return at once, because this site needs no HAProxy."""

    async def publish(self, key_authorization: str) -> None:
        self._responses[key_authorization.partition(".")[0]] = key_authorization

    def _fetch(self, _name: str, path: str) -> str:
        if not self.is_reachable:
            raise ConnectionRefusedError("connection refused")
        return self._responses[path.rpartition("/")[2]]

    @asynccontextmanager
    async def running(self, *hosts: str, **settings: str) -> AsyncIterator[Orders]:
        orders = Orders(replace(self.settings, **settings), self.storage, self)
        orders.want(hosts or [SHOP])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(orders.run)
            yield orders
            nursery.cancel_scope.cancel()

    def record(self, host: str = SHOP) -> Record:
        return self.storage.load(self.storage.path_of(host))

    def has_newest_certificate(self, host: str = SHOP) -> bool:
        """Return whether the record has the authority's last certificate, which is not due for renewal."""
        certificate = self.record(host).certificate
        chains = [order.chain.decode() for order in self.authority.issued if order.name == host]
        return bool(certificate) and [certificate.chain] == chains[-1:] and certificate.renew_at > time.time()

    async def obtain(self, *hosts: str, **settings: str) -> None:
        """Run until each host has a certificate that is not due for renewal."""
        async with self.running(*hosts, **settings) as orders:
            orders.retry_now()
            await eventually_async(
                lambda: all(map(self.has_newest_certificate, hosts or [SHOP])),
                what=lambda: str(orders.failures()),
            )

    async def fail(self, **settings: str) -> str:
        """Run until an attempt has failed, and return the reason."""
        async with self.running(**settings) as orders:
            await eventually_async(lambda: self.record().failure)
            return orders.failures()[0].reason

    def give_old_certificate(self, host: str = SHOP) -> None:
        """Store a certificate of this site's account that is due for renewal. A real order takes seconds."""
        account_key, key = JWK.load(self.storage.account_key().encode()), new_key()
        order = self.authority.add_order(account_key.public_key(), host)
        self.authority.complete(order, load_pem_private_key(key.encode(), None).public_key())
        times = {
            "not_before": 0.0,
            "not_after": 90 * DAY,
            "ordered_at": 0.0,
            "renew_at": 0.0,
            "check_at": 0.0,
        }
        self.storage.save(host, Record(certificate=Issued(chain=order.chain.decode(), key=key, **times)))

    async def update_account(self, **settings: str) -> None:
        await Orders(replace(self.settings, **settings), self.storage, self).update_account()

    def age_order(self, seconds: float) -> None:
        record = self.record()
        self.storage.save(
            SHOP, replace(record, order=replace(record.order, created_at=time.time() - seconds))
        )
