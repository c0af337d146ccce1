"""A load balancer with servers under load, whose agents can leave."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial

import trio

from lb.demo.load import Load, LoadTarget
from lb.demo.web import WebServer
from lb.haproxy.render.renderer import default_template
from tests.integration.lb.run_harness import Balanced, balancing
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

RETRIES = ("retries 3", "option redispatch 1", "retry-on conn-failure empty-response")
NO_RETRIES = dict.fromkeys(RETRIES, "retries 0")
STICKY = {
    "    balance {{ backend.balance }}\n": "    balance roundrobin\n    cookie SRV insert indirect nocache\n",
    "}} check\n": "}} check cookie {{ server.name }}\n",
}


class Farm:
    """Web servers that can be killed, and clients."""

    def __init__(self, scene: Balanced, nursery: trio.Nursery) -> None:
        self.scene = scene
        self.loads = [Load(LoadTarget(HOST, scene.site.port, method)) for method in ("GET", "POST")]
        self._nursery = nursery
        self._running: dict[str, trio.CancelScope] = {}

    async def serve(self, name: str, delay: float) -> int:
        async def run(task_status: trio.TaskStatus[int]) -> None:
            with trio.CancelScope() as self._running[name]:
                await WebServer(name, delay).run(HOST, 0, task_status=task_status)

        port: int = await self._nursery.start(run)
        return port

    def kill(self, name: str) -> None:
        self._running[name].cancel()

    async def request(self, clients: int) -> None:
        """Let clients begin, and wait until all have an answer."""
        for load in self.loads * (clients // 2):
            self._nursery.start_soon(partial(load.run_client, keep_alive=True))
        await eventually_async(lambda: all(load.tally.answered >= clients for load in self.loads))

    async def finish(self) -> dict[str, int]:
        """Let the clients end; return their failures."""
        for load in self.loads:
            load.stop()
        await eventually_async(
            lambda: all(x.sent == x.answered + x.failed for x in (y.tally for y in self.loads))
        )
        return self.loads[0].tally.failures + self.loads[1].tally.failures


@asynccontextmanager
async def farm(
    site: HAProxySite, changes: Mapping[str, str] = NO_RETRIES, **settings: object
) -> AsyncIterator[Farm]:
    """Run a balancer whose HAProxy never tries a request twice, or with other `changes` of its template."""
    text = default_template()
    for before, after in changes.items():
        assert before in text
        text = text.replace(before, after)
    template = site.directory / "changed.j2"
    template.write_text(text)
    async with trio.open_nursery() as nursery, balancing(site, template=str(template), **settings) as scene:
        yield Farm(scene, nursery)
        nursery.cancel_scope.cancel()
