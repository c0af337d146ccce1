"""The error rate agrees with what the clients of a real HAProxy receive, however a request fails."""

import socket
import struct
from collections import Counter
from functools import partial
from http.client import HTTPConnection

import pytest
import trio

from lb.policy.view import Responses, ServerName
from tests.integration.lb.haproxy.custom_config import configuration
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
BAD, GOOD = ServerName("web", "bad"), ServerName("web", "good")
OPTIONS = (
    "retries 3",
    "option redispatch 1",
    "retry-on conn-failure empty-response",
    "http-request disable-l7-retry if METH_POST",
    "http-request set-timeout server 50ms if { path /hang }",
    "use-server bad if { path /hang }",
)
REQUESTS = ("GET /500", "GET /close", "POST /close", "GET /reset", "POST /reset", "GET /garbage", "GET /hang")


async def misbehave(stream: trio.SocketStream) -> None:
    async with stream:
        path = (await stream.receive_some()).partition(b" /")[2].partition(b" ")[0]
        if path == b"reset":
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif path == b"hang":
            await trio.sleep_forever()
        elif path == b"garbage":
            await stream.send_all(b"garbage\r\n\r\n")
        elif path.isdigit():
            await stream.send_all(b"HTTP/1.1 %s X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n" % path)


def send(port: int, request: str, *, is_reused: bool) -> Counter[bool]:
    """Send `request` to each server, and count the requests by whether they failed."""
    results = Counter[bool]()
    for _ in range(3 if is_reused else 2):
        connection = HTTPConnection(HOST, port, timeout=30)
        for each in ("GET /200", "GET /200", request) if is_reused else (request,):
            connection.request(*each.split())
            try:
                with connection.getresponse() as response:
                    response.read()
                    results[response.status >= 500] += 1
            except ConnectionError:  # HAProxy leaves the retry to a client that has reused its connection
                results[True] += 1
        connection.close()
    return results


async def test_counts_equal_what_clients_receive(site: HAProxySite) -> None:
    observer = site.haproxy.observer
    rates, expected, failures = observer.error_rates, Responses(), {}

    async def is_counted() -> bool:
        await observer.view()
        return rates.total("web").total >= expected.total

    async with web_servers("good") as ports, trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, misbehave, 0, host=HOST))
        ports["bad"] = listener.socket.getsockname()[1]
        async with site.running(configuration(site, ports, {"bad": "", "good": ""}, OPTIONS)):
            await observer.view()
            for request in REQUESTS:
                for is_reused in (False, True):
                    sent = await trio.to_thread.run_sync(
                        partial(send, site.port, request, is_reused=is_reused)
                    )
                    expected += Responses(sent.total(), sent[True])
                    failures[request, is_reused] = sent[True]
                    await eventually_async(is_counted)
                    assert rates.total("web") == rates.total(BAD) + rates.total(GOOD) == expected, request
                    assert rates.total(GOOD).errors == 0, request
            await site.haproxy.runtime.set_health((BAD, GOOD), "down")
            await trio.to_thread.run_sync(partial(send, site.port, "GET /200", is_reused=False))
            expected += Responses(2, 2)
            await eventually_async(is_counted)
            assert rates.total("web") == expected == rates.total(BAD) + rates.total(GOOD) + Responses(2, 2)
        nursery.cancel_scope.cancel()
    assert {request for (request, _), count in failures.items() if not count} == {"GET /close", "GET /reset"}
