"""A local problem that prevents an order is reported while its cause lasts, and no longer."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from lb.certificates.automatic.orders import ChallengeError, Orders
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage
from tests.integration.lb.certificates.harness import store_certificate
from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.trio

SHOP = "shop.example.com"


class Site:
    """The files of a load balancer, and whether it can answer challenges."""

    def __init__(self, storage: Storage) -> None:
        self.storage = storage
        self.is_ready = True

    async def require_ready(self) -> None:
        if not self.is_ready:
            raise ChallengeError("HAProxy is not running")


@pytest.fixture
def site(tmp_path, monkeypatch) -> Iterator[Site]:
    """Provide a site whose authority never responds, so that an order neither succeeds nor fails."""
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr("lb.certificates.automatic.orders.LOCAL_RETRY_INTERVAL", 0.05)
    with socket.create_server((HOST, 0)) as authority:
        yield Site(Storage(tmp_path, f"https://{HOST}:{authority.getsockname()[1]}/directory"))


@contextmanager
def in_later_format(path: Path) -> Iterator[str]:
    content = path.read_bytes()
    path.write_text('{"version": 99}')
    yield "has format 99"
    path.write_bytes(content)


@contextmanager
def haproxy_is_down(site: Site) -> Iterator[str]:
    site.is_ready = False
    yield "HAProxy is not running"
    site.is_ready = True


def account_is_unreadable(site: Site):
    site.storage.account_key()
    return in_later_format(site.storage.directory / "account.json")


def record_is_unreadable(site: Site):
    store_certificate(site.storage, SHOP)  # no order follows the repair
    return in_later_format(site.storage.path_of(SHOP))


@contextmanager
def directory_is_a_file(site: Site) -> Iterator[str]:
    site.storage.directory.mkdir(parents=True)
    site.storage.hosts_directory.touch()
    yield str(site.storage.directory)
    site.storage.hosts_directory.unlink()


@pytest.mark.parametrize(
    "cause", [haproxy_is_down, account_is_unreadable, record_is_unreadable, directory_is_a_file]
)
async def test_problem_ends_with_its_cause(site, cause) -> None:
    orders = Orders(AcmeSettings("ops@example.com", site.storage.directory_url), site.storage, site)
    orders.want([SHOP])

    def reasons() -> str:
        return " ".join(failure.reason for failure in orders.failures())

    async with trio.open_nursery() as nursery:
        with cause(site) as reason:
            nursery.start_soon(orders.run)
            await eventually_async(lambda: reason in reasons(), what="the problem is reported")
        await eventually_async(lambda: reason not in reasons(), what="the problem has ended")
        nursery.cancel_scope.cancel()
