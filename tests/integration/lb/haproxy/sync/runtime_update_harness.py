"""Finds out which servers a real HAProxy has, and which of them respond."""

import trio

from lb.haproxy.sync.applier import ConfigApplier
from tests.integration.lb.haproxy.sync.applier_harness import desired
from tests.integration.lb.haproxy.sync.external_changes_harness import settled
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async


async def answers(site: HAProxySite) -> set[str]:
    """Return the names that a few requests are answered with."""
    found = set()
    for _ in range(6):
        stream = await trio.open_tcp_stream(HOST, site.port)
        async with stream:
            await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
            text = b""
            while chunk := await stream.receive_some(10_000):
                text += chunk
        found.add(text.decode().split()[-1])
    return found


async def serve(site: HAProxySite, *names: str) -> None:
    """Wait until just these servers answer."""

    async def is_so() -> bool:
        return await answers(site) == set(names)

    await eventually_async(is_so)


async def names(site: HAProxySite) -> set[str]:
    return {name.server for name in (await site.haproxy.runtime.table()).addresses}


async def start(site: HAProxySite, applier: ConfigApplier, content: bytes) -> None:
    applier.want(desired(content, "start"))
    await settled(site)
