"""The options that gossip-lb adds do not affect healthy servers, however slow those servers are."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

UPLOAD = 40_000_000
"""More bytes than all buffers between client and server can hold."""
STALL = 3.0
"""Seconds for which the server does not read: longer than TCP keepalive needs to declare a host dead."""


async def _read_head(stream: trio.SocketStream) -> bytes:
    """Read and return a request's headers. A health check sends no data."""
    got = b""
    while b"\r\n\r\n" not in got and (more := await stream.receive_some(4096)):
        got += more
    return got


async def _take_slowly(stream: trio.SocketStream) -> None:
    """Read the headers, pause for `STALL`, and then read the body."""
    head = await _read_head(stream)
    if not head:
        return
    missing = UPLOAD - len(head.partition(b"\r\n\r\n")[2])
    await trio.sleep(STALL)
    while missing and (more := await stream.receive_some(1 << 20)):
        missing -= len(more)
    if not missing:
        await stream.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


async def _request(site: HAProxySite, content: bytes) -> bytes:
    """Return the status line of the response."""
    stream = await trio.open_tcp_stream(HOST, site.port)
    async with stream:
        await stream.send_all(content)
        return (await stream.receive_some(4096)).partition(b"\r\n")[0]


async def test_upload_waits_for_a_server_that_stops_reading(site: HAProxySite) -> None:
    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, _take_slowly, 0, host=HOST))
        port = listeners[0].socket.getsockname()[1]
        async with site.running(site.content({"a": port})):
            await eventually_async(partial(_is_checked, site))
            head = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: %d\r\n\r\n" % UPLOAD
            assert await _request(site, head + bytes(UPLOAD)) == b"HTTP/1.1 200 OK"
        nursery.cancel_scope.cancel()


async def test_request_that_times_out_is_not_retried(site: HAProxySite) -> None:
    runs: list[bytes] = []

    async def work(stream: trio.SocketStream) -> None:
        if head := await _read_head(stream):
            runs.append(head)
            with suppress(trio.BrokenResourceError):
                await stream.receive_some(1)  # until HAProxy gives up

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, work, 0, host=HOST))
        port = listeners[0].socket.getsockname()[1]
        content = site.content({"a": port, "b": port, "c": port, "d": port})
        quick = content.replace(b"timeout server 50s", b"timeout server 500ms")
        assert quick != content
        async with site.running(quick):
            await eventually_async(partial(_is_checked, site))
            assert await _request(site, b"GET / HTTP/1.1\r\nhost: x\r\n\r\n") == (
                b"HTTP/1.1 504 Gateway Time-out"
            )
            await eventually_async(lambda: runs)
        nursery.cancel_scope.cancel()
    assert len(runs) == 1


async def _is_checked(site: HAProxySite) -> bool:
    return all(each.health.is_up for each in (await site.haproxy.observer.view()).servers.values())
