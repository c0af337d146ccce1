"""The web server of the stand-ins.

Usage: ``python -m tests.applications.stand_ins.server STAND_IN HOST PORT``

Every stand-in also gets ``/healthz``, long polls (``/poll/SECONDS``), and the streams of the busy site below
any prefix. The next port is a database that speaks the same protocol. The release "broken" answers every page
with 500, and so does any release while the file ``database-is-down`` exists. Each connection that ends
without a request adds a byte to the file ``unfinished``.
"""

import asyncio
import os
import re
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.applications.busy_server import head_sender, hold_event_stream, hold_websocket
from tests.applications.stand_ins import stand_ins
from tests.applications.stand_ins.stand_ins import Request, Response


async def respond(stand_in, request):
    if request.path == "/healthz":
        return Response(200)
    if request.path.startswith("/poll/"):
        await asyncio.sleep(float(request.path.rpartition("/")[2]))
        return Response(200)
    if os.environ["RELEASE"] == "broken" or Path("database-is-down").exists():  # noqa: ASYNC240
        return Response(500)
    return await stand_in(request)


async def serve_request(stand_in, head, reader, writer):
    send_head = head_sender(os.environ["HOST_NAME"], writer)
    headers = {name.lower(): value for name, value in re.findall(r"\r\n(.*?): ([^\r]*)", head.decode())}
    path, _, query = head.decode().split()[1].partition("?")
    await reader.readexactly(int(headers.get("content-length", 0)))
    if path.endswith("/ws"):
        await hold_websocket(head, send_head, reader, writer)
    elif path.endswith("/events"):
        await hold_event_stream(send_head, reader, writer)
    else:
        status, more_headers, body = await respond(stand_in, Request(path, query, headers))
        send_head(f"{status} Done", f"Content-Length: {len(body.encode())}", *more_headers)
        writer.write(body.encode())


async def serve_connection(stand_in, reader, writer):
    head = b""
    with suppress(OSError, EOFError):
        while head := await reader.readuntil(b"\r\n\r\n"):
            await serve_request(stand_in, head, reader, writer)
    if not head:
        with Path("unfinished").open("ab") as count:  # noqa: ASYNC230
            count.write(b".")
    writer.close()


async def main(name, host, port):
    for each in (int(port) + 1, int(port)):
        await asyncio.start_server(
            partial(serve_connection, getattr(stand_ins, name)), host, each, backlog=4096
        )
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
