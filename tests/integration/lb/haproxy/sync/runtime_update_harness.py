"""Finds out which servers a real HAProxy has, and which of them respond."""

from lb.haproxy.sync.applier import ConfigApplier
from tests.integration.lb.haproxy.sync.applier_harness import desired
from tests.integration.lb.haproxy.sync.external_changes_harness import settled
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async


async def answers(site: HAProxySite) -> set[str]:
    """Return the names that a few requests are answered with."""
    return {(await request_async((HOST, site.port))).text.split()[-1] for _ in range(6)}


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
