"""An operator replaces the own ``server`` lines with members, as `gossip-lb check` advises."""

import re
from contextlib import suppress
from functools import partial

import pytest
import trio

from gossip.drain.protocol import TAG
from lb.demo.web import WebServer
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.render.lint import advise
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.policy.view import ServerName
from tests.integration.agent.harness import join, running
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.integration.lb.haproxy.sync.runtime_update_harness import answers, serve
from tests.integration.lb.run_harness import balancing, is_served_by, under_load
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.agents import OURS
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import Retry, eventually_async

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


@pytest.mark.trio
async def test_member_gets_the_transport_of_the_own_server_lines_also_after_they_are_gone(site):
    async with trio.open_nursery() as nursery:
        ports = {name: await nursery.start(ProxyProtocolServer(name).run, HOST, 0) for name in "ab"}
        own = f"    server old {HOST}:{ports['a']} check send-proxy\n"
        write(site, lambda text: text + own)
        async with balancing(site, **FLAGS) as scene:
            await scene.join_server("b", ports["b"])
            await eventually_async(partial(is_served_by, site, "b"))
            await eventually_async(lambda: "server b " in site.config.read_text())
            site.config.write_text(site.config.read_text().replace(own, ""))
            async for attempt in Retry():
                with attempt:
                    assert [name.server for name in (await scene.haproxy.runtime.table()).addresses] == ["b"]
                    assert await is_served_by(site, "b")
        nursery.cancel_scope.cancel()


LAB = """global
    log 127.0.0.1 local2
    maxconn 500

defaults
    log     global
    mode    http
    option  httplog
    option  dontlognull
    timeout connect 5000
    timeout client  50000
    timeout server  50000

frontend localnodes
    bind {bind}
    mode http
    default_backend nodes

backend nodes
    mode http
    option httpchk HEAD /
    balance roundrobin
    option forwardfor
    http-request set-header X-Forwarded-Port %[dst_port]
    server s1 ${{WEBAPP_1_IP}}:{a} check
    server s2 ${{WEBAPP_2_IP}}:{b} check
"""
"""A haproxy.cfg like that of the Docker lab from which this project began."""


@pytest.mark.trio
async def test_drain_reaches_a_server_line_whose_address_is_a_variable(site, monkeypatch):
    monkeypatch.setenv("WEBAPP_1_IP", HOST)
    monkeypatch.setenv("WEBAPP_2_IP", HOST)
    s1, s2 = ServerName("nodes", "s1"), ServerName("nodes", "s2")
    async with web_servers("a", "b") as ports:
        lab = LAB.format(bind=f"{HOST}:{site.port}", **ports).encode()
        site.config.write_bytes(lab)
        async with balancing(site, **FLAGS | {"backends": ("nodes",)}) as scene:
            controller = scene.balancer._controller
            for name, port in ports.items():
                await scene.join_server(name, port)
            await eventually_async(lambda: len(controller.decisions.plan.servers) == 2)
            controller.drain({"a": 1})
            async for attempt in Retry():
                with attempt:
                    states = (await scene.haproxy.runtime.table()).states
                    assert states == {s1: AdminState.DRAIN, s2: AdminState.READY}
            assert {(await request_async((HOST, site.port))).text.split()[-1] for _ in range(6)} == {"b"}
    assert remove_managed_blocks(site.config.read_bytes()) == lab


@pytest.mark.trio
async def test_deploy_keeps_requests_from_a_server_line_whose_address_is_a_variable(site, monkeypatch):
    monkeypatch.setenv("WEBAPP_1_IP", HOST)
    monkeypatch.setenv("WEBAPP_2_IP", HOST)
    started, end = site.directory / "started", site.directory / "end"
    pause = f"touch {started}; for _ in $(seq 3000); do [ -e {end} ] && exit; sleep 0.02; done"
    async with web_servers("a", "b") as ports:
        lab = LAB.format(bind=f"{HOST}:{site.port}", **ports).encode()
        site.config.write_bytes(lab)
        async with (
            balancing(site, **FLAGS | {"backends": ("nodes",)}) as scene,
            running("a", HOST, tags={"svc.nodes": str(ports["a"])}) as host,
        ):
            await scene.join_server("b", ports["b"])
            await eventually_async(lambda: scene.agent.tags.own.keys() >= {TAG})
            await join(host, scene.agent)
            await eventually_async(lambda: len(scene.balancer._controller.decisions.plan.servers) == 2)
            await serve(site, "a", "b")
            async with trio.open_nursery() as nursery:
                deploy = [*OURS, "deploy", f"--rpc-addr={host.rpc_address}", "--", "sh", "-c", pause]
                nursery.start_soon(trio.run_process, deploy)
                await eventually_async(started.exists)
                during_deploy = await answers(site)
                end.touch()
            assert during_deploy == {"b"}
            await serve(site, "a", "b")
    assert remove_managed_blocks(site.config.read_bytes()) == lab


@pytest.mark.trio
async def test_server_line_of_a_departed_member_serves_again_at_another_address(site, monkeypatch):
    async def has_state(state):
        return (await scene.haproxy.runtime.table()).states[ServerName("nodes", "s1")] is state

    monkeypatch.setenv("WEBAPP_1_IP", HOST)
    monkeypatch.setenv("WEBAPP_2_IP", HOST)
    async with web_servers("a", "b", "c") as ports:
        site.config.write_text(LAB.format(bind=f"{HOST}:{site.port}", **ports))
        async with balancing(site, **FLAGS | {"backends": ("nodes",)}) as scene:
            controller = scene.balancer._controller
            draining_member = await scene.join_server("a", ports["a"])
            await scene.join_server("b", ports["b"])
            await eventually_async(
                lambda: {each.name for each in controller.decisions.plan.servers} == {"s1", "s2"}
            )
            draining_member.request_leave()
            await eventually_async(lambda: len(controller.decisions.plan.servers) == 1)
            await eventually_async(partial(has_state, AdminState.DRAIN))
            # HAProxy's resolvers change the address in the same way.
            await command(site, f"set server nodes/s1 addr {HOST} port {ports['c']}")
            await eventually_async(partial(has_state, AdminState.READY))
