"""If an application returns 503 while its port is open, a GET is retried elsewhere, but a POST is not."""

from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from gossip.serf.members import MemberStatus
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.policy.plan import MemberFact, PlanConfig, plan_members
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, HAProxySite
from tests.unit.lb.render.sample_configs import DEFAULTS

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

REQUESTS = 10
RETRY = "retry-on conn-failure empty-response 503"


@asynccontextmanager
async def applications(answers: Mapping[str, str]) -> AsyncIterator[tuple[dict[str, int], Counter[str]]]:
    """Run servers with fixed responses. Yield their ports by name, and the request count per method."""
    asked: Counter[str] = Counter()

    async def handle(answer: str, stream: trio.SocketStream) -> None:
        async with stream:
            head = await stream.receive_some(4096)
            if head:
                asked[head.decode().split()[0]] += 1
                text = f"HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                await stream.send_all(text.encode())

    async with trio.open_nursery() as nursery:
        ports = {}
        for name, answer in answers.items():
            [listener] = await trio.open_tcp_listeners(0, host=HOST)
            ports[name] = listener.socket.getsockname()[1]
            nursery.start_soon(partial(trio.serve_listeners, partial(handle, answer), [listener]))
        yield ports, asked
        nursery.cancel_scope.cancel()


def user_managed(site: HAProxySite, defaults: str = "", backend: str = "") -> ConfigRenderer:
    """Return the renderer for a user-managed file that contains these lines."""
    text = (
        f"{DEFAULTS}{defaults}frontend www\n    bind {HOST}:{site.port}\n    default_backend web\n"
        f"backend web\n    balance roundrobin\n{backend}"
    )
    config = RenderConfig(admin_socket=str(site.sockets.admin), state_file=str(site.sockets.state_file))
    return ManagedBlockRenderer(text.encode(), ("web",), config)


def built_in(site: HAProxySite) -> ConfigRenderer:
    """Return the renderer of the built-in template with the line in `defaults_lines`."""
    return Renderer(
        RenderConfig(
            frontends=(Frontend("http", (f"{HOST}:{site.port}",), "web"),),
            stats_bind=None,
            admin_socket=str(site.sockets.admin),
            state_file=str(site.sockets.state_file),
            defaults_lines=(RETRY,),
        )
    )


async def status(site: HAProxySite, method: str) -> str:
    """Send one request and return the status code."""
    response = await request_async((HOST, site.port), headers={"Content-Length": "0"}, method=method)
    return str(response.status)


@pytest.mark.parametrize(
    "make",
    [
        partial(user_managed, defaults=f"    {RETRY}\n"),
        partial(user_managed, backend=f"    {RETRY}\n"),
        partial(user_managed, backend="    retry-on all-retryable-errors\n"),
        built_in,
    ],
    ids=["user-managed defaults", "user-managed backend", "all errors", "defaults_lines"],
)
async def test_a_get_is_sent_to_another_server_and_a_post_is_not(site: HAProxySite, make) -> None:
    renderer = make(site)
    async with applications({"sick": "503 Sick", "well": "200 OK"}) as (ports, asked):
        facts = [
            MemberFact(name, MemberStatus.ALIVE, HOST, {"role": "backend", "port": str(port)})
            for name, port in ports.items()
        ]
        plan = plan_members(facts, PlanConfig(allow_loopback=True)).plan
        async with site.running(renderer.render(plan)):
            found = {
                method: Counter([await status(site, method) for _ in range(REQUESTS)])
                for method in ("GET", "POST")
            }
    assert found["GET"] == {"200": REQUESTS}
    assert asked["GET"] > REQUESTS
    assert found["POST"] == {"200": REQUESTS // 2, "503": REQUESTS // 2}
    assert asked["POST"] == REQUESTS
