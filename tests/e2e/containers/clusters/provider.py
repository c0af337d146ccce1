"""A model of a cloud provider's load balancer, which needs 20 s to notice that a node's health has changed.

Two checks that are 10 s apart notice a change after 10 to 20 s. The model always takes the worst case, so
that no result depends on the phase of the checks. It never retries a connection on another node.
"""

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPException
from threading import Event

from tests.support.http_client import request
from tests.support.load import Exchange, Load, Traffic

NOTICE_TIME = 20
POLL_INTERVAL = 0.5
CHECK_TIMEOUT = 2


class Provider:
    """Sends each request to a random node that it considers healthy, or to any node if none is healthy."""

    def __init__(self, addresses: Sequence[str], health_check_port: int) -> None:
        self._port = health_check_port
        self._is_healthy = {address: self._check(address) for address in addresses}

    def route(self, traffic: Traffic) -> Traffic:
        """Return the same requests, sent through the provider."""

        async def send(load: Load, exchange: Exchange) -> None:
            healthy = [address for address, is_healthy in self._is_healthy.items() if is_healthy]
            exchange.balancer = load.random.choice(healthy or list(self._is_healthy))
            await traffic.send(load, exchange)

        return traffic._replace(send=send)

    def monitor(self, address: str, stopped: Event) -> None:
        confirmed_at = time.monotonic()
        while not stopped.wait(POLL_INTERVAL):
            passes = self._check(address)
            if time.monotonic() - confirmed_at >= NOTICE_TIME:
                self._is_healthy[address] = passes
            if passes == self._is_healthy[address]:
                confirmed_at = time.monotonic()

    def _check(self, address: str) -> bool:
        try:
            return request((address, self._port), "/healthz", timeout=CHECK_TIMEOUT).status == 200
        except (OSError, HTTPException):
            return False


@contextmanager
def running_provider(addresses: Sequence[str], health_check_port: int) -> Iterator[Provider]:
    provider, stopped = Provider(addresses, health_check_port), Event()
    with ThreadPoolExecutor(len(addresses)) as pool:
        monitors = [pool.submit(provider.monitor, address, stopped) for address in addresses]
        try:
            yield provider
        finally:
            stopped.set()
    for monitor in monitors:
        monitor.result()
