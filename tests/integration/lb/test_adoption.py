"""An operator replaces the own ``server`` lines with members, as `gossip-lb check` advises."""

import re
from contextlib import suppress
from functools import partial

import pytest
import trio

from lb.demo.web import WebServer
from lb.haproxy.render.lint import advise
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from tests.integration.lb.run_harness import balancing, is_served_by, under_load
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy


class ProxyProtocolServer(WebServer):
    """Closes each connection that does not begin with a PROXY protocol header."""

    async def _handle(self, stream):
        header = b""
        with suppress(trio.BrokenResourceError):
            while not header.endswith(b"\n") and (byte := await stream.receive_some(1)):
                header += byte
        await (super()._handle(stream) if header.startswith(b"PROXY") else stream.aclose())


def advised_line(content):
    notes = "\n".join(advise(ManagedBlockRenderer(content, FLAGS["backends"], RenderConfig())))
    return f"    {re.search('add .(default-server .*). below', notes)[1]}\n"


@pytest.mark.trio
@pytest.mark.parametrize("is_one_edit", [False, True])
async def test_no_request_fails_while_members_replace_own_server_lines(site, is_one_edit):
    async with trio.open_nursery() as nursery:
        ports = {name: await nursery.start(ProxyProtocolServer(name).run, HOST, 0) for name in "abc"}
        own = "".join(
            f"    server old-{name} {HOST}:{ports[name]} check send-proxy inter 5s rise 3\n" for name in "ab"
        )

        keeps_idle = "    mode http\n    option idle-close-on-response\n"
        text = write(site, lambda text: text.replace("    mode http\n", keeps_idle) + own).decode()
        default_server = advised_line(text.encode())
        if not is_one_edit:
            site.config.write_text(text + default_server)
        # Until the slow validation ends, a server in the old worker has time to fail its health checks.
        slow = ("sh", "-c", "sleep 0.5; exec haproxy -c -f $0", "{file}")
        async with balancing(site, **FLAGS, validate_command=slow) as scene:
            for name in "ab":
                await scene.join_server(name, ports[name])
            await eventually_async(lambda: scene.balancer._applier.running)
            await eventually_async(lambda: len(scene.balancer._controller.decisions.plan.servers) == 2)
            edited = site.config.read_text().replace(own, default_server if is_one_edit else "")
            async with under_load(site):
                site.config.write_text(edited)
                await scene.runs("a", "b")
                await scene.join_server("c", ports["c"])
                for name in "abc":
                    await eventually_async(partial(is_served_by, site, name))
        nursery.cancel_scope.cancel()
