"""Web servers with a limited capacity, which also hold WebSockets and event streams.

Usage: ``python busy_server.py HOST PORT...``. Each port is one server, which names itself in ``X-Server``.
``/ws`` is a WebSocket that responds to pings, ``/events`` is an event stream, and ``/healthz`` responds at
once. ``/echo`` returns the request's head, and starts a session. Any other request occupies one of the
server's workers. If the variable ``CERTIFICATE`` names a file, the servers speak TLS.
"""

import asyncio
import os
import re
import resource
import ssl
import sys
from base64 import b64encode
from contextlib import suppress
from functools import partial
from hashlib import sha1

WORKERS = 2
REQUEST_SECONDS = 0.1
CAPACITY = WORKERS / REQUEST_SECONDS
"""Requests per second of one server."""
EVENT_INTERVAL = 20.0
"""Seconds between two events, which keep a stream within HAProxy's timeouts."""
PING, PONG = b"\x89\x80\0\0\0\0", b"\x8a\0"
"""Empty WebSocket frames. The client's frame has a mask."""
WEBSOCKET_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def head_sender(name, writer):
    """Return a function that sends the head of a response from the server `name`."""

    def send_head(status, *headers):
        writer.write("\r\n".join((f"HTTP/1.1 {status}", f"X-Server: {name}", *headers, "", "")).encode())

    return send_head


async def hold_websocket(head, send_head, reader, writer):
    key = re.search(rb"(?i)sec-websocket-key: (\S+)", head)[1]
    accept = b64encode(sha1(key + WEBSOCKET_GUID, usedforsecurity=False).digest()).decode()
    send_head("101 OK", "Connection: Upgrade", "Upgrade: websocket", f"Sec-WebSocket-Accept: {accept}")
    while await reader.readexactly(len(PING)):
        writer.write(PONG)


async def hold_event_stream(send_head, reader, writer):
    send_head("200 OK", "Content-Type: text/event-stream", "Transfer-Encoding: chunked")
    while not reader.at_eof():
        await asyncio.sleep(EVENT_INTERVAL)
        writer.write(b"2\r\n:\n\r\n")
        await writer.drain()


async def respond(name, workers, reader, writer):
    send_head = head_sender(name, writer)
    head = await reader.readuntil(b"\r\n\r\n")
    if length := re.search(rb"(?i)content-length: (\d+)", head):
        await reader.readexactly(int(length[1]))
    match head.split()[1]:
        case b"/ws":
            await hold_websocket(head, send_head, reader, writer)
        case b"/events":
            await hold_event_stream(send_head, reader, writer)
        case b"/healthz":
            send_head("200 OK", "Content-Length: 0")
        case b"/echo":
            cookie = [] if b"session=" in head else ["Set-Cookie: session=1"]
            send_head("200 OK", "Content-Type: text/html", f"Content-Length: {len(head)}", *cookie)
            writer.write(head)
        case _:
            async with workers:
                await asyncio.sleep(REQUEST_SECONDS)
            send_head("200 OK", "Content-Length: 0")


async def serve_connection(name, workers, reader, writer):
    with suppress(OSError, EOFError):
        while True:
            await respond(name, workers, reader, writer)
    writer.close()


async def main(host, *ports):
    tls = None
    if certificate := os.environ.get("CERTIFICATE"):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate)
    for port in reversed(ports):  # once the first port is open, all ports are open
        handler = partial(serve_connection, f"{host}:{port}", asyncio.Semaphore(WORKERS))
        await asyncio.start_server(handler, host, int(port), backlog=4096, ssl=tls)
    await asyncio.Event().wait()


def raise_descriptor_limit():
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


def command(host, *ports):
    """Return the command that serves `ports` of `host`."""
    return sys.executable, "-IS", __file__, host, *map(str, ports)


if __name__ == "__main__":
    raise_descriptor_limit()
    asyncio.run(main(*sys.argv[1:]))
