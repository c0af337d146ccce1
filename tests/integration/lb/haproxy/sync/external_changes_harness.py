"""Reloads and commands HAProxy as an operator would, without gossip-lb."""

import trio

from lb.haproxy.sync.worker_record import RECORD_NAME
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async


async def settled(site: HAProxySite) -> None:
    await eventually_async(
        lambda: (site.directory / ".lb.good").exists() and (site.directory / RECORD_NAME).exists()
    )


async def reload_by_hand(site: HAProxySite) -> int:
    """Reload as an operator does; return how many reloads there were before."""
    before = (await site.haproxy.master.processes()).reloads
    await site.haproxy.master.reload(trio.current_time() + 20)
    return before


async def reloads(site: HAProxySite) -> int:
    processes = await site.haproxy.processes()
    return processes.reloads if processes else 0


async def command(site: HAProxySite, text: str) -> None:
    await site.haproxy.runtime._socket.ask(text)
