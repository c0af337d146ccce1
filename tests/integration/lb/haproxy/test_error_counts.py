"""The error rate agrees with what the clients of a real HAProxy receive, however a request fails."""

import socket
import struct
from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from http.client import HTTPConnection

import pytest
import trio
from msgspec.structs import replace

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
STREAMS = {
    b"events": b"HTTP/1.1 200 X\r\ncontent-type: text/event-stream\r\n\r\n",
    b"socket": b"HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n",
}


async def misbehave(stream: trio.SocketStream) -> None:
    async with stream:
        try:
            request = await stream.receive_some()
        except trio.BrokenResourceError:  # HAProxy aborts a queued request whose client has gone
            return
        path = request.partition(b" /")[2].partition(b" ")[0]
        if path == b"reset":
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif path == b"hang":
            await trio.sleep_forever()
        elif path == b"garbage":
            await stream.send_all(b"garbage\r\n\r\n")
        elif path == b"truncate":
            await stream.send_all(b"HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\nab")
            await trio.sleep(0.1)
        elif path == b"upgrade":
            await stream.send_all(b"HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n")
            await trio.sleep(0.1)
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif path in STREAMS:
            await stream.send_all(STREAMS[path])
            await trio.sleep_forever()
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


def without_time(responses: Responses) -> Responses:
    return replace(responses, timed=0, seconds=0)


async def test_counts_equal_what_clients_receive(site: HAProxySite) -> None:
    observer = site.haproxy.observer
    rates, expected, failures = observer.error_rates, Responses(), {}

    async def is_counted() -> bool:
        await observer.view()
        return rates.total("web").total >= expected.total

    def received() -> Responses:
        return replace(without_time(rates.total(BAD) + rates.total(GOOD)), retried=0)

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
                    assert rates.total("web") == received() == expected, request
                    assert rates.total(GOOD).errors == 0, request
            await site.haproxy.runtime.set_health((BAD, GOOD), "down")
            await trio.to_thread.run_sync(partial(send, site.port, "GET /200", is_reused=False))
            expected += Responses(2, 2)
            await eventually_async(is_counted)
            assert rates.total("web") == expected == received() + Responses(2, 2)
        nursery.cancel_scope.cancel()
    assert {request for (request, _), count in failures.items() if not count} == {"GET /close", "GET /reset"}


OUTCOMES = {
    # request: (what the server counts, what the backend counts). `Responses` names the numbers.
    "GET /404": ((1, 0, 0, 0, 1), (1, 0, 0, 0, 1)),
    "GET /500": ((1, 1), (1, 1)),
    "GET /close": ((0, 0, 1), (1, 0)),
    "POST /close": ((1, 1), (1, 1)),
    "POST /reset": ((1, 1), (1, 1)),
    "GET /truncate": ((1, 1), (1, 1)),
    "GET /upgrade": ((1, 0), (1, 0)),
    "PUT /hang": ((0, 0, 0, 1), (0, 0, 0, 1)),
}


async def test_each_outcome_is_counted_for_its_server_and_its_backend(site: HAProxySite) -> None:
    observer = site.haproxy.observer
    rates, found = observer.error_rates, {}
    options = (*OPTIONS[:3], "http-request disable-l7-retry unless METH_GET")

    async def has_reached(started: int, requests: int) -> bool:
        servers = (await observer.view()).servers
        in_flight = sum(each.requests for each in servers.values())
        return servers[BAD].attempts.started == started and in_flight == requests

    async with web_servers("good") as ports, trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, misbehave, 0, host=HOST))
        ports["bad"] = listener.socket.getsockname()[1]
        async with site.running(configuration(site, ports, {"bad": "", "good": ""}, options)):
            await observer.view()
            for number, request in enumerate(OUTCOMES, 1):
                await site.haproxy.runtime.set_health((GOOD,), "up" if request == "GET /close" else "down")
                before = rates.total(BAD), rates.total("web")
                header = "content-length: 9" if "hang" in request else "connection: upgrade\r\nupgrade: x"
                for _ in range(2):  # the other server may get the first request
                    async with await trio.open_tcp_stream(HOST, site.port) as client:
                        await client.send_all(f"{request} HTTP/1.1\r\nhost: x\r\n{header}\r\n\r\n".encode())
                        if "hang" in request:
                            await eventually_async(partial(has_reached, number, 1))
                        else:
                            await client.receive_some()
                            if (await observer.view()).servers[BAD].attempts.started < number:
                                before = before[0], before[1] + Responses(1)
                                continue
                            await eventually_async(partial(has_reached, number, 0))
                    break
                await eventually_async(partial(has_reached, number, 0))
                found[request] = without_time(rates.total(BAD) - before[0]), rates.total("web") - before[1]
        nursery.cancel_scope.cancel()
    assert found == {request: tuple(Responses(*each) for each in row) for request, row in OUTCOMES.items()}


async def test_a_refused_connection_counts_as_a_pending_retry(site: HAProxySite) -> None:
    observer = site.haproxy.observer

    async def awaits_retry() -> bool:
        view = await observer.view()
        return not view.servers[BAD].requests and observer.error_rates.may_retry(BAD, view.taken_at)

    with socket.socket() as refusing:
        refusing.bind((HOST, 0))
        ports = {"bad": refusing.getsockname()[1]}
        async with site.running(configuration(site, ports, {"bad": ""}, ("retries 100",))):
            assert not await awaits_retry()
            async with await trio.open_tcp_stream(HOST, site.port) as client:
                await client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
                await eventually_async(awaits_retry)


@pytest.mark.parametrize("first", ["events", "socket", "hang"])
async def test_streams_differ_from_slow_and_queued_requests(site: HAProxySite, first: str) -> None:
    observer = site.haproxy.observer

    async def has_requests(count: int) -> bool:
        server = (await observer.view()).servers[BAD]
        return (server.requests, server.attempts.started) == (count, min(count, 2))

    async with trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, misbehave, 0, host=HOST))
        ports = {"bad": listener.socket.getsockname()[1]}
        config = configuration(site, ports, {"bad": "maxconn 2"}, ("use-server bad if TRUE",))
        async with site.running(config), AsyncExitStack() as clients:
            await observer.view()
            for count, path in enumerate((first, "hang", "hang"), 1):
                client = await clients.enter_async_context(await trio.open_tcp_stream(HOST, site.port))
                head = f"GET /{path} HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n"
                await client.send_all(head.encode())
                if path != "hang":
                    await client.receive_some()
                await eventually_async(partial(has_requests, count))
            server = (await observer.view()).servers[BAD]
            assert observer.error_rates.has_streams(BAD, server) is (first != "hang")
        nursery.cancel_scope.cancel()
